// Package replicas keeps a node's replicas in line with the metadata. One goroutine of Manager starts
// and removes them. Each replica has another, which reconciles the shard's partitions, members and
// leadership while the replica leads.
//
// LogRetainer decides how much of the Raft logs is kept for lagging replicas, and has a goroutine that
// releases the rest.
package replicas
