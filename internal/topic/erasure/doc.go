// Package erasure removes deleted records from the files of one node.
//
// A run has three parts. It first completes the deletions that are only decided: rows that aggregates have yet to delete,
// expired rows, the rest of a deleted stream, the copies that queues have, and records behind an open transaction. It then takes the deleted records out of
// the Raft logs and of the batches, by compaction. Finally store.Purge rewrites the files.
//
// Runs do not overlap. A requested run covers all topics, and is repeated after a crash or a failure. A scheduled run
// covers the topics that set max.compaction.lag.ms. The service has a goroutine only during a run.
//
// A scheduled run leaves the tail that background compaction leaves. A requested run compacts a tail up to its last
// tombstone, and beyond that as far as all known readers have read.
//
// A run covers sstables, blob files, the value log, write-ahead logs including recycled ones, Raft logs, the MANIFEST,
// staged snapshots and the files of an upload in progress. A node that receives a replica during a run erases again.
// A run stops keeping Raft logs for a replica that has been silent for 10 s, which then needs a snapshot.
//
// # Scheduled runs
//
// A deletion is erased after at most the interval of its topic, the age of the tail, min.compaction.lag.ms, the interval
// of compaction checks and the run itself. The interval counts across restarts. A deleted topic gets one more run, if a
// compaction check has seen it.
//
// A scheduled run does not compact other topics, and rewrites their sstables only if those also hold a scheduled topic.
// All topics share blob files and the value log. So the run rewrites every blob file that has any garbage, and each value
// log file that has some of the scheduled topics.
//
// # Cost
//
// A requested run compacts every compacted topic that has new records, and rewrites the files that have garbage. An sstable
// of records that no compaction has rewritten yet is rewritten once. To remove a blob file with garbage, the run copies its live
// values and those between them in each partition. For a table that is usually all of its large rows.
//
// # Special cases
//
// If MinCompactionLag keeps the value of a deleted key, Erase fails. Lower the lag, or retry later.
//
// Deletions take priority over slow readers. Erase always compacts a partition up to its last tombstone, so any reader can
// miss overwritten values in that range.
//
// With scheduled runs, a deleted key stays in its tombstone for about DeleteRetention plus twice MaxCompactionLag. A
// negative Config.CompactionInterval disables scheduled erasures.
package erasure
