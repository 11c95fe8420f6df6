// Package recordbatch encodes and decodes Kafka's RecordBatch (message format 2, KIP-98), byte for
// byte.
//
// # Batch format
//
// All integers are big-endian. The number on the left is the byte offset of the row.
//
//	 0 | base offset i64   | batch length i32   | leader epoch i32  | magic i8 |
//	17 | crc u32           | attributes i16     | last offset delta i32        |
//	27 | base timestamp i64                     | max timestamp i64            |
//	43 | producer id i64   | producer epoch i16 | base sequence i32            |
//	57 | number of records i32                                                 |
//	61 | the records, compressed together as the attributes say ...
//
// The batch length counts the bytes that follow it. The CRC-32C covers everything from the
// attributes on, so the log can set the base offset and leader epoch without recomputing it.
//
// The attributes, from bit 15 to bit 0:
//
//	| 15 ... 7 | 6              | 5       | 4             | 3             | 2 1 0 |
//	| unused   | delete horizon | control | transactional | LogAppendTime | codec |
//
// # Record format
//
// A varint is a Protocol Buffers zigzag varint. The length counts the bytes that follow it.
//
//	| length varint | attributes i8 | timestamp delta varint | offset delta varint |
//	| key length varint | key | value length varint | value | header count varint |
//	then each header: | key length varint | key | value length varint | value |
//
// A length of -1 means null; a header key cannot be null. Deltas are relative to the batch's base
// offset and base timestamp. With LogAppendTime, every record has the batch's max timestamp. With a
// delete horizon (KIP-534), the base timestamp holds the horizon.
//
// # Guarantees
//
// A Builder copies its input into a single buffer. An Iterator allocates nothing per record: its
// records alias the batch or the Decompressor's buffer. ParseHeader, Next and Verify do not inspect
// the records. Validate checks everything, and is meant for untrusted input.
//
// No function panics on malformed input. Decompressed output is bounded, and declared sizes cause
// no allocation, except for the block size of an lz4 frame (at most 8 MiB).
//
// No type is safe for concurrent use. The package has no global state, so distinct values are
// independent.
package recordbatch
