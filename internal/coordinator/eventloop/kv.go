package eventloop

import (
	"math"
	"unicode/utf16"
)

// The topics that coordinators keep their records in.
const (
	OffsetsTopic      = "__consumer_offsets"
	TransactionsTopic = "__transaction_state"
)

// KV is one record of a book. A nil Value is a tombstone.
type KV struct{ Key, Value []byte }

// recordOverheadBytes is about what a record takes in a batch besides its key and value.
const recordOverheadBytes = 16

// Bytes is about what the record takes in a batch.
func (kv KV) Bytes() int { return len(kv.Key) + len(kv.Value) + recordOverheadBytes }

// PartitionFor returns which of so many partitions an id belongs to: as in Kafka, Java's hash of
// it, its absolute value modulo the count.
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
