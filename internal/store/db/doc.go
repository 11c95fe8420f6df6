// Package db is the directory of one node: a Pebble database, a value log, and the file system layers below them. It
// opens and closes them, stops at the first failure, finds and salvages damage, and reclaims space.
//
// Package store embeds a DB and keeps partitions in it; its documentation lists the keys. A DB calls the store only
// through Owner. Every use of the database must be between BeginRead and EndRead, which keep it open.
//
// # Guarantees
//
//   - The DB is fail-stop. After a disk error, every write is rejected with that first error
//     (ErrFailed), the directory is no longer modified, and durable data stays readable. The
//     process keeps running; see diskfs.FailStopFS. A write that returned ErrFailed may or may not
//     be present after the next Open.
//   - A read of damaged data returns ErrCorrupt, never wrong data.
//   - Transient errors, such as too many open files, are retried; see diskfs.RetryFS.
//
// # Caveats
//
//   - Corruption in the last 32 KiB block of the write-ahead log is indistinguishable from a torn
//     write. After a crash, and only then, a flipped bit there truncates the log, including later
//     acknowledged records. Close leaves the log empty.
//   - Close blocks on a hung fsync.
//
// # Damage
//
// A file is damaged if a read finds a wrong checksum, fails twice with an error of the medium, or finds the file short
// or missing. The read returns ErrCorrupt, and the file is recorded for the next Open (damage.go). There are four states:
//
//   - A recorded file. The store runs on, and Open salvages the file if it still fails (salvage.go, package salvage).
//   - A hole, which is a batch that cannot be read. Only its readers fail, until the owner accepts the loss (holes.go here and in
//     package store).
//     Queues whose state a salvage has removed wait for the owner too (store's share_lost.go).
//   - A damaged replica, which its cluster replaces. If it has lost more than batches, it does not run (store's raft_lost.go).
//   - A stopped store. It stops when Pebble's own work meets damage, and on a cluster node at any damage but a hole.
//
// The scrub looks for damage before a reader meets it. It may read a copy cached in memory, and so miss damage on disk.
//
// # Read-only stores
//
// A read-only Log keeps recovered writes and rebuilt tables in memory. If its Open or a table read returns
// ErrStorageFailed, raise MemoryBudget. Except on Linux, a reader cannot lock a backup that has no lock file.
//
// # The value log
//
// A large batch is stored in a value log file, and its data key holds a reference:
//
//	version  1 byte    1
//	8 bytes  file number
//	4 bytes  offset in the file
//	4 bytes  batch size
//	4 bytes  CRC-32C of the batch's first 21 bytes, which its own checksum does not cover
//
// A reference is 21 bytes, shorter than any batch. The files, values/NUMBER.values, contain only
// concatenated batches, and are fsynced before Pebble references them. Trims and compactions do not
// modify the files. Reclaim deletes files with no live data, and moves the live batches out of
// files that are mostly garbage. A batch may therefore be in either place; DataIter reads both.
//
// Other values under 0x07 go to Pebble's blob files, which compactions rewrite only to free their
// garbage (see package purge), and in a large store with many partitions (see tuning.BlobMerger).
package db
