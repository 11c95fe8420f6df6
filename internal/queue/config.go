package queue

import (
	"math"

	"github.com/leatlog/leat/internal/base"
)

// Config holds the group's settings. They may change between steps.
type Config struct {
	Group, Topic  string
	DeliveryLimit int   // share.delivery.count.limit
	MaxLocks      int   // share.partition.max.record.locks
	LockMillis    int64 // share.record.lock.duration.ms
	// BackoffMillis is the delay after the first release. It doubles with each delivery up to
	// BackoffMaxMillis, and up to a quarter is added.
	BackoffMillis, BackoffMaxMillis int64
	// OrderByKey applies to the records that are read from the log while it is set.
	OrderByKey bool
	// DeadLetters keeps dead records for AcquireDead. Otherwise they are dropped.
	DeadLetters bool
	// Paused makes Acquire return nothing.
	Paused bool
	// Streams is set if the topic has event streams. OrderByKey then orders by stream, and a deletion is one job.
	Streams bool
}

// Backoff returns the delay, in milliseconds, before the next delivery of a record. The jitter spreads the
// retries of records that failed together.
func (c *Config) Backoff(offset base.Offset, deliveries int) int64 {
	most := min(c.BackoffMaxMillis, math.MaxInt64/4)
	d := min(c.BackoffMillis, most)
	for n := 1; n < deliveries && 0 < d && d < most; n++ {
		d = min(2*d, most)
	}
	if d <= 0 {
		return 0
	}
	jitter := (uint64(offset)<<16 + uint64(deliveries)) * 0x9e3779b97f4a7c15 >> 16
	return d + int64(jitter%uint64(d/4+1))
}

// Time is the time of a step, in milliseconds. Records become due by Wall, which is Unix time, and
// locks expire by Steady, which is monotonic.
type Time struct{ Wall, Steady int64 }

// Never is the time of an event that is not expected.
const Never = math.MaxInt64
