package txn

import (
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// none represents an absent producer id, epoch or timestamp.
const none = -1

// epochMax is the highest epoch given to a producer. One higher epoch is reserved for fencing that
// producer.
const epochMax = math.MaxInt16 - 1

// transaction is a transactional id with its last transaction.
type transaction struct {
	id string
	value
	// ends is when an open transaction times out, in the monotonic time of Options.Clock.
	ends time.Time
	// arrival is the Arrival of the last applied request, or zero if unknown.
	arrival base.Arrival
	// inherited is whether the open transaction began before the partition was loaded.
	inherited bool
	// settled is closed once the markers of a decided transaction are written. Each transaction
	// gets a new channel, which stays open if another coordinator writes the markers.
	settled chan struct{}
}

// value is the durable state of a transactional id (Kafka's TransactionLogValue).
type value struct {
	// producer is the owner of the id. While a TV2 transaction is ending, it has the epoch of the
	// markers.
	producer Producer
	// previous is the producer id before the last change. next is the producer id to use once the
	// markers are written, if the current id's epochs are exhausted. Either may be none.
	previous, next int64
	// last is the epoch that the same client had with previous, until the client uses its new
	// epoch; otherwise none.
	last    int16
	timeout time.Duration
	state   State
	// partitions are the partitions of an open or ending transaction, sorted and free of
	// duplicates. The slice is immutable.
	partitions []base.TopicPartition
	// started is when the transaction began, or none. updated is the time of the last change. Both
	// are Unix milliseconds.
	started, updated int64
	// version is the transaction.version of the client that made the last change.
	version int16
}

// retries reports whether p is the current owner's previous id and epoch, meaning that the client
// sent the request before it learned the new ones.
func (v *value) retries(p Producer) bool { return v.last != none && p == Producer{v.previous, v.last} }

// exhausted reports whether the producer id has run out of epochs.
func (v *value) exhausted() bool { return v.producer.Epoch >= epochMax }

// complete moves v from a Prepare state to the matching Complete state.
func (v *value) complete() {
	v.state += StateCompleteCommit - StatePrepareCommit
	v.partitions = nil
	v.previous = v.producer.ID
	if v.next != none {
		v.producer, v.next = Producer{ID: v.next}, none
	}
}

// has reports whether the transaction writes to the partition.
func (v *value) has(p base.TopicPartition) bool {
	_, ok := slices.BinarySearchFunc(v.partitions, p, base.TopicPartition.Compare)
	return ok
}

// join returns the sorted union of two lists.
func join(a, b []base.TopicPartition) []base.TopicPartition {
	all := slices.Concat(a, b)
	slices.SortFunc(all, base.TopicPartition.Compare)
	return slices.Compact(all)
}
