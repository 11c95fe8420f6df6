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
package purge
