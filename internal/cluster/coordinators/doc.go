// Package coordinators connects the group and transaction coordinators to the cluster. It gives them
// logs that work only in the term in which they were loaded, routes requests to the coordinating node,
// and writes transaction markers.
//
// Its goroutines load and unload partitions as leaderships change, watch groups for local members, and
// send the queued markers of each node.
//
// If the node that coordinates a consumer group fails, the group's offset commits wait for an election. Reads
// continue.
package coordinators
