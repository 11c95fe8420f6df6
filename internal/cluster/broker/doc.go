// Package broker is the cluster's side of the Kafka listener: metadata, appends to local leaders,
// elections, reassignments and membership. No goroutine outlives its call.
package broker
