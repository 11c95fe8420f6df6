package txn

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// none is a producer id, or an epoch, that nobody has.
const none = -1

// epochMax is the highest epoch that a producer gets. There is one above it, so that whoever has it
// can be fenced.
const epochMax = math.MaxInt16 - 1

// transaction is a transactional id with its last transaction.
type transaction struct {
	id string
	value
	// ends is when an open transaction times out, by Options.Clock's steady time.
	ends time.Time
	// arrival is that of the last applied request; zero if unknown.
	arrival base.Arrival
	// inherited is whether the open transaction began before the partition was loaded.
	inherited bool
	// settled is closed when the markers of a transaction whose outcome is decided are there. It is another
	// one for each, and stays open if another coordinator writes them.
	settled chan struct{}
}

// value is what is durable of a transactional id: TransactionLogValue.
type value struct {
	// producer is who has the id. While a transaction of the second version ends it is that of the
	// markers.
	producer Producer
	// previous is the producer id before the last change, next the one that follows when the markers
	// are written, as the epochs of this one are used up; or none.
	previous, next int64
	// last is the epoch that the same client had with the previous id, as long as it has not used the
	// new one; or none.
	last    int16
	timeout time.Duration
	state   State
	// partitions are those of an open or ending transaction, ascending and without doubles. The slice
	// is never changed.
	partitions []TopicPartition
	// started is when the transaction began, or none; updated the last change. Unix milliseconds.
	started, updated int64
	// version is the transaction.version of the client that made the last change.
	version int16
}

// retries reports whether a request is of the client that has the id now, and was sent before it knew
// that it had it.
func (v *value) retries(p Producer) bool { return v.last != none && p == Producer{v.previous, v.last} }

// exhausted reports whether the producer id has no epoch left to give.
func (v *value) exhausted() bool { return v.producer.Epoch >= epochMax }

// complete says that the markers are written.
func (v *value) complete() {
	v.state += StateCompleteCommit - StatePrepareCommit
	v.partitions = nil
	v.previous = v.producer.ID
	if v.next != none {
		v.producer, v.next = Producer{ID: v.next}, none
	}
}

func compareTopicPartitions(a, b TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// has reports whether the transaction writes to the partition.
func (v *value) has(p TopicPartition) bool {
	_, ok := slices.BinarySearchFunc(v.partitions, p, compareTopicPartitions)
	return ok
}

// join returns the union of two lists, ascending and without doubles.
func join(a, b []TopicPartition) []TopicPartition {
	all := slices.Concat(a, b)
	slices.SortFunc(all, compareTopicPartitions)
	return slices.Compact(all)
}
