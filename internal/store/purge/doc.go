// Package purge removes deleted and overwritten data from Pebble's files, which Pebble itself does only to gain space.
//
// Such data is in five kinds of file, and each needs its own method. They must run in this order, after a flush:
//
//  1. An open Pebble snapshot keeps the data from being compacted away: [DB.AwaitSnapshots].
//  2. An sstable has old versions of keys, and tombstones: [DB.RewriteTables].
//  3. A blob file has the values that no sstable references any longer: [DB.RewriteBlobs].
//  4. The MANIFEST has the first and the last key of every former sstable: [DB.ReplaceManifest].
//  5. A replaced file stays on disk while it is read or uploaded: [DB.AwaitRemoval].
//
// Each method checks its result against Pebble's list of files, and may run beside any writes. None changes a key, so a
// crash or an error leaves nothing to repair.
//
// # Blob files
//
// Pebble's own rewrite of a blob file is switched off, because a failed read in it ends the process. A blob file is
// instead removed by merges: compactions that copy the values of their sstables to new blob files. [DB.ReclaimBlobs]
// frees space in the same way, but only where there is enough garbage.
//
// A blob file may be referenced by one sstable of each partition, and each of those sstables by many other blob files.
// Merging whole sstables would copy far more than the file holds, and would not fit on a full disk. So a compaction that
// rewrites only keys first cuts out the pieces that reference the chosen files, and only the pieces are merged.
// Earlier versions stored large rows in blob files. Those are in no order of age, so their pieces are usually the whole table.
package purge
