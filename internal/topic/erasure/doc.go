// Package erasure removes deleted records from the files of one node.
//
// A run has three parts. It first completes the deletions that are only decided: expired rows, the copies that queues
// have, and records behind an open transaction. It then takes the deleted records out of the Raft logs and of the batches,
// by compaction. Finally store.Purge rewrites the files.
//
// Runs do not overlap. A requested run covers all topics, and is repeated after a crash or a failure. A scheduled run
// covers the topics that set max.compaction.lag.ms. The service has a goroutine only during a run.
//
// A scheduled run leaves the tail that background compaction leaves. A requested run compacts a tail up to its last
// tombstone, and beyond that as far as all known readers have read.
package erasure
