// Package coordhost runs the group coordinator and the transaction coordinator of a Log.
//
// Each coordinator is created on first use, together with its internal topic, so a Log without groups or
// Kafka transactions has neither goroutines nor topics for them.
package coordhost
