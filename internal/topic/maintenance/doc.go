// Package maintenance decides when a Log removes data: it runs retention, log compaction and row expiry,
// reclaims the freed disk space, and starts the scrub. Package store does the work itself.
//
// Each job has a background goroutine that works in passes over all topics. Retention and row expiry run on a
// partition's leader, whose deletions are replicated. Compaction runs on every replica. A pass opens no partition
// that has been unused since Open, unless something in it is due.
//
// A program may run for less time than any interval. So the jobs that a run leaves unfinished are stored (backlog.go), and
// start at Open after an hour. Each job keeps its progress, and one that stays unfinished for a day raises an alert.
//
// While a disk is full, a retention applies at Open and when it changes, without waiting for a pass (full_disk.go).
//
// Retain and Compact serve the program's calls. They go through the engine, which calls RetainLocal and
// CompactLocal on each node that is concerned.
//
// # Readers
//
// Compaction keeps an expired tombstone until the groups and queues of its partition have passed it, or while their
// positions are unknown (tombstones.go). Such a partition is compacted again each hour. Retention does not wait for
// groups, but raises an alert for those that it overtakes (gaps.go).
//
// # Garbage that stays
//
// Freeing space costs I/O, so these leftovers stay until there is more to gain:
//
//   - Files that still have live data, until more than half of all data is unused, or a tenth on a full disk.
//   - Garbage below a sixteenth of the directory or below 1 MiB, unless 1 GiB of large batches can be freed.
//   - Deletions of small batches that are smaller than the sstables, once those exceed 64 MiB. Even Retain and Compact
//     leave them to the background, unless the disk is full.
//   - The state of idle producers, and the last 20,000 entries of a cluster's metadata log.
//   - Large batches that were deleted before a crash. Each retention check searches 16 GiB of the value log for them, or
//     all of it on a full disk.
//   - A quarter of a memtable in the write-ahead log. The rest is freed within 15 minutes of the last write.
//
// # Delays
//
// The space of a transaction's commit or abort marker is free after DeleteRetention plus 3 hours, once the
// transaction's records are gone. Large Logs take longer to free space: add an hour for each GiB of partitions to
// compact, or of keys to search for deleted data. RetentionBytes never deletes a partition's newest batch. With tiered
// storage, a cluster must run for over an hour without interruption to delete expired records from its bucket.
//
// # Timestamps
//
// If a timestamp is more than an hour in the future, retention and compaction use the age of the partition's next
// record instead. A finite MessageTimestampAfterMax replaces this one-hour limit. With LogAppendTime, if the clock is
// set back by up to that limit, leat repeats the partition's last timestamp until the clock catches up. After a larger
// correction, new records get the corrected time immediately.
package maintenance
