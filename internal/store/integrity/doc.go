// Package integrity checks that a data directory still has what its store made durable.
//
// Pebble takes an unreadable record in its MANIFEST or its last write-ahead log (WAL) for the end of the
// file, and deletes the files that it then does not know. It also does not notice a missing WAL. [Verify]
// therefore runs before Pebble opens a directory for writing, and changes nothing.
//
// A [Watcher] runs while the store is open. It records how far the MANIFEST and the WALs are durable, which
// lets the next Verify distinguish corruption from a torn write. It also fails the store if the directory or
// its files are deleted or replaced, because writes to an open file succeed even after its name is gone.
//
// Neither reads the data in sstables, blob files or the value log. Reads and the scrub verify those checksums.
// [BlobFS] turns the corruption on which Pebble would panic into errors.
// See docs/internals/decisions/0061-verify-before-opening.md.
//
// # Delays
//
// If the data directory is deleted, moved or replaced, leat stops acknowledging records about a second after the next
// write, plus 1 s per 1,000 files in the directory.
//
// If the end of the WAL is corrupt after a crash, Open can mistake the corruption for an incomplete write. Only writes
// made shortly before the crash are at risk. The period is 1 s, plus 1 s per 1,000 files in the directory: 3 s with
// 2,000 files. A power loss on Linux adds about 30 s.
package integrity
