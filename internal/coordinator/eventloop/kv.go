package eventloop

import (
	"math"
	"unicode/utf16"
)

// The internal topics in which coordinators store their records.
const (
	OffsetsTopic      = "__consumer_offsets"
	TransactionsTopic = "__transaction_state"
)

// KV is one record of a coordinator's partition. A nil Value is a tombstone.
type KV struct{ Key, Value []byte }

// recordOverheadBytes is the approximate size of a record in a batch, excluding its key and value.
const recordOverheadBytes = 16

// Bytes returns the approximate size of the record in a batch.
func (kv KV) Bytes() int { return len(kv.Key) + len(kv.Value) + recordOverheadBytes }

// PartitionFor returns the partition that an id belongs to. As in Kafka, this is the absolute value
// of Java's hash of the id, modulo the partition count.
func PartitionFor(id string, partitions int32) int32 {
	var h int32
	for _, unit := range utf16.Encode([]rune(id)) {
		h = 31*h + int32(unit)
	}
	if h == math.MinInt32 {
		return 0
	}
	return max(h, -h) % partitions
}
