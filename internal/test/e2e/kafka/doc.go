// Package kafka tests a Log's Kafka listeners with real clients: access control and transactions.
// It uses the public API and contains only tests.
package kafka
