// Package keymap hashes record keys, and finds the last record of each key for log compaction, in
// bounded memory for any number of keys.
//
// A [Map] is a hash table from key hashes to offsets. If all keys fit, it answers from the table and
// creates no file. Otherwise it is an external sort in two steps:
//
//  1. Whenever the table is full, [Map.Spill] writes it to a temporary file as a run sorted by hash.
//  2. [Map.Merge] merges these runs, which yields the last offset of each key, and writes those offsets
//     to a second file as runs sorted by offset.
//
// The caller then visits the records in offset order, while the Map merges the runs of the second file.
//
// # Temporary files
//
// A file is a sequence of blocks of equal size, and a run is a sequence of blocks:
//
//	block:        CRC-32C (4) | length of the entries (4) | entries | zeros
//	key entry:    high half of the hash (delta) | low half (8) | offset + 1 (uvarint)
//	offset entry: offset (delta)
//
// A delta is a uvarint, relative to the previous entry of the block. The checksum covers the rest of
// the block. Its initial value is the block's number plus a random number of the file, so that a stale
// or misplaced block is rejected too. Only the Map that wrote a file reads it, so it has no version.
//
// With too little free space for the files, compaction is slower and logs a warning.
package keymap
