// Package clusterinfo derives what operators see from a node's view of its cluster: alerts, the
// snapshot transfers in progress, and their encodings as node properties, which the CLI and the
// console read over the Kafka protocol.
//
// Its functions only read the view, and start no goroutines.
package clusterinfo
