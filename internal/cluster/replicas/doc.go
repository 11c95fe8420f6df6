// Package replicas keeps a node's replicas in line with the metadata. One goroutine of Manager starts
// and removes them. Each replica has another, which reconciles the shard's partitions, members and
// leadership while the replica leads.
//
// A leader never drops the last intact copy of a shard. One goroutine reads the replicas that leaders ask about.
//
// LogRetainer decides how much of the Raft logs is kept for lagging replicas, and has a goroutine that
// releases the rest.
//
// An interrupted transfer of a snapshot resumes, and repeats at most 64 MiB.
//
// While a node is down, the other nodes keep the records that it misses, even past their topic's retention. Each node
// spends at most a quarter of its free disk space on such expired records, or 8 GiB if the free space is unknown.
// Beyond that, the absent node must catch up from snapshots. So keep 40 GB free if 10 GB of missed records could
// expire.
package replicas
