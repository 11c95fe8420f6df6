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
package integrity
