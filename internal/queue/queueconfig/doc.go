// Package queueconfig converts between the settings of a queue and the properties of its share group.
//
// The properties are the stored form, so Kafka's tools and the Go API change the same settings. The package has no
// state and no goroutines; package queueadmin stores changes.
package queueconfig
