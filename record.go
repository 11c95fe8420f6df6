package leat

import (
	"fmt"
	"iter"
	"time"
	"unsafe"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Offset is the position of a record in its partition, starting at 0.
//
//	type Offset int64
type Offset = base.Offset

// LeaderEpoch increases with each leader change of a partition. On a standalone Log it starts at 0,
// and increases with each restore from a backup.
//
//	type LeaderEpoch int32
type LeaderEpoch = base.LeaderEpoch

// Header is a record header (KIP-82). Keys may repeat. A nil Value is stored as null and is
// distinct from an empty Value.
//
//	type Header struct {
//		Key   string
//		Value []byte
//	}
type Header = recordbatch.RecordHeader

// Record is a message written by a producer or read by a consumer.
type Record struct {
	// Topic is required when producing.
	Topic string
	// Partition is the record's partition. When producing, only [ManualPartitioner] uses it.
	Partition int32
	// Offset is set when consuming.
	Offset Offset
	// LeaderEpoch is set when consuming.
	LeaderEpoch LeaderEpoch
	// Timestamp is the record's creation time, with millisecond precision. When producing, the zero
	// time means now. With [LogAppendTime], it is the time of the append.
	Timestamp time.Time
	// Key determines the partition and identifies the record for compaction. It may be nil.
	Key []byte
	// Value is the payload; nil is a tombstone, which deletes Key from a
	// compacted topic.
	Value []byte
	// Headers are optional key-value pairs stored with the record.
	Headers []Header
}

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns "topic/partition".
func (tp TopicPartition) String() string { return fmt.Sprintf("%s/%d", tp.Topic, tp.Partition) }

// RecordMetadata describes where a record was stored.
type RecordMetadata struct {
	Topic     string
	Partition int32
	// Offset is -1 with [AcksNone] and for a record that failed.
	Offset    Offset
	Timestamp time.Time
}

// publicRecords converts a slice of the internal mirror of Record without copying it. The conversion of the pointer
// makes the compiler check that the two types have the same fields.
func publicRecords(rs []engine.Record) []Record {
	return unsafe.Slice((*Record)(unsafe.SliceData(rs)), cap(rs))[:len(rs)]
}

// internalRecords is the inverse of publicRecords.
func internalRecords(rs []Record) []engine.Record {
	return unsafe.Slice((*engine.Record)(unsafe.SliceData(rs)), len(rs))
}

// publicSeq converts the records and errors of a consumer's iterator.
func publicSeq(seq iter.Seq2[*engine.Record, error]) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		seq(func(r *engine.Record, err error) bool {
			if err != nil {
				return yield(Record{}, public(err))
			}
			return yield(*(*Record)(r), nil)
		})
	}
}

func publicPartitions(tps []base.TopicPartition) []TopicPartition {
	return convertEach(tps, func(tp base.TopicPartition) TopicPartition { return TopicPartition(tp) })
}

func internalPartitions(tps []TopicPartition) []base.TopicPartition {
	return convertEach(tps, func(tp TopicPartition) base.TopicPartition { return base.TopicPartition(tp) })
}

// publicKeys converts the keys of a map.
func publicKeys[V any](m map[base.TopicPartition]V) map[TopicPartition]V {
	if m == nil {
		return nil
	}
	out := make(map[TopicPartition]V, len(m))
	for tp, v := range m {
		out[TopicPartition(tp)] = v
	}
	return out
}

// convertEach applies convert to each element. It returns nil for a nil slice.
func convertEach[From, To any](from []From, convert func(From) To) []To {
	if from == nil {
		return nil
	}
	to := make([]To, len(from))
	for i := range from {
		to[i] = convert(from[i])
	}
	return to
}
