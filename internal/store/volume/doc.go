// Package volume keeps a store from filling its file system. Writes have these priorities:
//
//   - Records are rejected while less than the headroom is free.
//   - Copies of jobs can use the headroom and a quarter of the reserve.
//   - Tombstones can use the headroom and half of the reserve. They leave the rest to what
//     frees their space: compaction, and the outcomes of jobs.
//   - A follower that catches up on rows leaves an eighth of the reserve for the Raft snapshot that frees its space.
//   - Internal writes, such as committed offsets, compactions and a follower's other Raft entries, can use the
//     headroom and most of the reserve.
//   - All other writes, such as deletions, transaction markers, flushes and Raft's state, can use everything.
//
// Every admission leaves the space that earlier ones still need: for the bytes that are not written yet, for the flush
// of the write-ahead log, and for the commits of open transactions.
//
// An admission costs a few atomic operations. The file system is asked again when the writes
// since the last probe have used their allowance, or after probeInterval.
//
// The headroom is free space that records must leave. The reserve is space that the store has
// allocated in files, and releases when a write fails for lack of space; see Volume.ReserveFS. A WAL
// limits the space of Pebble's write-ahead log. RemoveObsolete frees space before Pebble opens.
//
// The package starts no goroutines. A probe runs on the goroutine of the call that needs it.
//
// # Limits of the reserve
//
// The reserve's size is 1 MiB plus twice the size of the stored data other than large batches, but at most the
// headroom. It grows by the space of open transactions. On a volume that is Low, it also grows by the space of large writes
// in progress, and by that of one compaction. The priorities above do not count that space.
// If a file system does not report its size, leat keeps neither a reserve nor headroom.
//
// Delaying or retrying a queue's jobs, or returning them to the queue, continues until a quarter of the reserve is used.
package volume
