package leat

import (
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Offset is the position of a record in its partition, starting at 0.
//
//	type Offset int64
type Offset = base.Offset

// LeaderEpoch increases with each leader change of a partition. It is 0 on a standalone Log.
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

// sorted sorts tps in place by topic and partition, and returns it.
func sorted(tps []TopicPartition) []TopicPartition {
	slices.SortFunc(tps, func(a, b TopicPartition) int {
		return base.TopicPartition(a).Compare(base.TopicPartition(b))
	})
	return tps
}

// RecordMetadata describes where a record was stored.
type RecordMetadata struct {
	Topic     string
	Partition int32
	// Offset is -1 with [AcksNone] and for a record that failed.
	Offset    Offset
	Timestamp time.Time
}
