// Package layout encodes the values that a store keeps in Pebble: index entries, partition states,
// rows, aborted transactions and Raft's records. Package store lists their keys.
//
// Every value begins with a version, and an encoding never changes: testdata has its golden bytes.
// A Decode method rejects unknown versions and flags, truncated input and numbers out of range. The
// slices in its result alias the input. The package does no I/O and starts no goroutines.
//
// # The index
//
// Index entries are small and are stored inline in sstables. Recovery, timestamp lookup, retention
// and producer state use them instead of reading batches:
//
//	version  1 byte    1
//	flags    1 byte    bit 0: producer fields follow; bit 1: position fields follow;
//	                   bit 2: transaction fields follow
//	uvarint  last offset delta
//	uvarint  records in the batch
//	uvarint  batch size
//	uvarint  leader epoch + 1
//	varint   running maximum timestamp, ms
//	uvarint  cumulative bytes appended to the partition, including this batch
//	uvarint  cumulative records appended to the partition
//	uvarint  producer ID, producer epoch, base sequence   (flag bit 0)
//	uvarint  position of the data                         (flag bit 1)
//	varint   command time, ms; never decreases            (flag bit 1)
//	1 byte   1 transactional records, 2 the same without sequences,
//	         3 abort marker, 4 commit marker              (flag bit 2)
//	uvarint  producer ID, producer epoch                  (for 2, 3 and 4)
//	varint   coordinator epoch                            (for 3 and 4)
//
// # Rows
//
// A row is encoded as
//
//	version  1 byte    1
//	flags    1 byte    bit 0: the key was deleted; bit 1: headers follow
//	8 bytes  offset of the record
//	8 bytes  base offset of its batch, or of the marker that committed it
//	8 bytes  timestamp, ms
//	uvarint  header count, header bytes, headers as in the record (flag bit 1)
//	the rest           the value
//
// A partition's row state is encoded as
//
//	version  1 byte    1
//	flags    1 byte    bit 0: corruption was found, rows must be rebuilt; bit 1: the last field is present
//	uvarint  offset up to which preexisting records have been materialized
//	uvarint  end offset of the preexisting records, stored before rows were enabled
//	uvarint  a log start offset below which no row exists
//	uvarint  1 + base offset of the last batch or marker that changed rows (flag bit 1)
//
// # Transactions
//
// An aborted transaction is encoded as
//
//	version  1 byte    1
//	uvarint  producer ID
//	uvarint  first offset
//	uvarint  last stable offset after the marker: no transaction that ends later has
//	         records below it
//
// # Raft
//
// A Raft log entry is encoded as
//
//	version  1 byte    1
//	count    1 byte    0 or 1 payloads, or 2 if a uvarint with a larger count follows
//	for each payload, which is stored under its partition's data key:
//	  uvarint  partition
//	  uvarint  size
//	  4 bytes  CRC-32C, big-endian
//	the rest           entry data, opaque to the store
//
// # Cleanup at Open
//
// leat.Open deletes unused files, and partitions that the node no longer hosts. If a data file is missing, it skips this
// cleanup.
package layout
