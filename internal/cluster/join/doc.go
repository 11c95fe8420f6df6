// Package join makes a node a member of its cluster. It bootstraps or joins the cluster, rejects a
// stale data directory and replaces a corrupt metadata replica before Raft starts, registers the
// node, and keeps its identity and the addresses of its peers.
//
// An empty directory finds its cluster through the seeds. Once it is a member's, the stored peers
// decide, and another cluster at any address is only a peer that does not respond.
//
// Its goroutines announce the addresses and the directory's age, and replace the metadata replica
// after a long outage.
package join
