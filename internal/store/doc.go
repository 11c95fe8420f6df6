// Package store keeps the partitions of one node in one Pebble database. Package db has what concerns the
// whole directory: files, failure, damage, the value log and free space. Only the store and its subpackages import Pebble.
//
// # Concepts
//
// A Store is a db.DB, its partitions and their commit pipeline. A Partition is one key range of the database,
// holding record batches in offset order. A batch is Kafka's RecordBatch v2 and is stored byte for
// byte, except that the store sets the base offset and leader epoch, which the checksum does not
// cover.
//
// Offsets and file sizes always have 64 bits, even on a 32-bit platform.
//
// # Guarantees
//
//   - Append returns once the batches are fsynced to the write-ahead log or, for large batches, the
//     value log. Appends that arrive during an fsync share the next one (group commit).
//   - Only durable data is readable. Reads are bounded by the high watermark, which advances after
//     the fsync, never by what is visible in Pebble.
//   - There is a single write-ahead log, so a crash loses only a suffix of the writes. An
//     acknowledged offset is never reassigned.
//   - Every batch read from disk is verified against its CRC-32C. A corrupt batch is never
//     returned; the error names the partition and offset.
//   - The guarantees of package db hold: after a disk error the Store rejects writes, and damage is never returned as data.
//
// # Compaction
//
// Log compaction rewrites batches in place, under the same keys. It removes records but preserves
// offsets and the totals in index entries. An empty batch is deleted with its index entry, except
// for the partition's last batch and the last batch below an open transaction, which are kept as
// headers. So below the high watermark, and below the last stable offset, there is always a batch
// that advances a reader. Readers must therefore continue at Header.NextOffset, not after the
// batch's last record. Each chunk of a compaction is one commit, so a crash leaves a valid,
// partially compacted log. The commit also advances Partition.CompactedTo past the chunk.
//
// # Transactions
//
// A transactional batch opens its producer's transaction in the partition, and a marker (a control
// batch) ends it. Transaction and Append.Ended prevent hanging transactions. The last stable offset
// is the first offset of the oldest open transaction, or else the high watermark, and is published
// with the high watermark. A read_committed read stops at the last stable offset and returns the
// list of aborted transactions; as in Kafka, the consumer drops their batches.
//
//   - A marker, its index entry and its aborted transaction entry are written and removed together.
//     They are removed by a trim, or by a compaction that finds no remaining record of the
//     transaction.
//   - Retention may advance past the start of an open transaction. The transaction stays open, and
//     the last stable offset is then the log start offset.
//
// # Replicated partitions
//
// A shard is a Raft group that replicates partitions. The store holds its Raft log, and stores the
// payload of a data entry only once, under the partition's data key. SaveLog writes the payload
// before the entry is known to be committed; it becomes a batch of the partition when Apply writes
// its index entry. Readers skip data without an index entry, which is unapplied, rejected or
// trimmed. The stored bytes are exactly those proposed; readers get a copy with the base offset and
// leader epoch from the index entry.
//
//   - An overwritten Raft entry is removed with its payload. An applied entry cannot be overwritten
//     (ErrLogApplied).
//   - Applied state is written without an fsync, atomically with the applied index. A crash loses a
//     suffix, which Raft replays with the same resulting offsets.
//   - The high watermark reflects applied entries. After a crash it may be lower than before, until
//     Raft has replayed the committed entries.
//   - A payload is immutable while its entry is in the Raft log. Trims, rejections and partition
//     drops defer the removal of the data, and compaction skips batches from the log's first index
//     on. RemoveLogTo performs the deferred removals.
//   - A node has at most one replica of a shard at a time.
//
// One Store can hold both standalone and replicated partitions, in a shared ID space.
//
// # Keys
//
// Integers are big-endian, so that a partition is one range in offset order. Package keys encodes
// the keys, and package layout the values.
//
//	kind  key                        value
//	0x00  anything                   none; only tombstones, which make Pebble replace its MANIFEST
//	0x01  name                       node setting: format, topics, producer IDs
//	0x02  partition                  partition state: log start and totals of the removed prefix
//	0x03  partition                  producer snapshot: the producer state at an offset
//	0x03  partition | 1              table: the offset from which compaction has removed no tombstone
//	0x03  partition | 2              when compaction can remove the next tombstone or marker
//	0x03  partition | 3              the offset below which the batches are in remote storage
//	0x03  partition | 4              copy of the partition state, as of the last trim or compaction
//	0x04  shard | replica | type     Raft: 1 bootstrap record, 2 state, 3 snapshot record, 4 first index, 5 votes,
//	                                 6 corruption mark
//	0x05  shard | replica | index    Raft log entry
//	0x06  shard                      applied state of the shard's partitions
//	0x07  partition | position       RecordBatch v2, as the producer sent it
//	0x08  shard | partition          the partition belongs to the shard
//	0x09  partition | base offset    index entry of the batch
//	0x0a  shard | name               shard setting
//	0x0b  shard | position | partition | type
//	                                 bytes of data to remove once the Raft log is truncated up to the
//	                                 position; type is 1 for that position, 2 for all up to it
//	0x0c  file | partition | position
//	                                 empty: the value log file contains, or contained, the batch
//	0x0d  name                       copy of a node setting, in case its sstable is corrupt
//	0x0e  partition | offset         the aborted transaction ended by the marker at the offset
//	0x0f  partition                  row state, if the partition materializes rows
//	0x0f  partition | 1 | key        row: the latest value of the key
//	0x0f  partition | 2 | producer ID | key
//	                                 pending row of the producer's open transaction
//	0x0f  partition | 3 | producer ID
//	                                 read set of an open update of a replicated table
//	0x10  partition | group | key    state of a share group; the group follows its 2-byte length,
//	                                 and package queue defines the keys
//	0x10  partition | "" | 1 | producer ID
//	                                 holds of an open transaction in a replicated partition
//	0x10  partition | "" | 2 | group | number
//	                                 part of a step whose last part is not applied yet
//
// A position is the batch's base offset in a standalone partition, and the Raft index of its entry
// in a replicated partition. Batches written before a partition became replicated (see AdoptShard)
// stay at their base offsets, which are below all Raft indexes.
//
// # Read sets
//
// An update's read set blocks conflicting updates until its transaction ends; see UpdateConditions.
// It is encoded as
//
//	version  1 byte    1
//	flags    1 byte    bit 0: all rows of the partition are locked
//	2 bytes  producer epoch
//	the rest           the first 16 bytes of the SHA-256 of each row's key, ascending
//
// # Buffer ownership
//
// The store takes ownership of a batch passed to Append: it keeps the batch in the tail cache and
// hands it to readers without copying. Batches returned by Read must not be modified, and stay
// valid for as long as the caller holds them.
package store
