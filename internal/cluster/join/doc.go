// Package join makes a node a member of its cluster. It bootstraps or joins the cluster, rejects a
// stale data directory before Raft starts, registers the node, and keeps its identity and the
// addresses of its peers.
//
// Its goroutines announce the addresses and the directory's age, and replace the metadata replica
// after a long outage.
package join
