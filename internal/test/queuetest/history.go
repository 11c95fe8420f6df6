package queuetest

import (
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

// moment is a point in the history.
type moment struct {
	tick int // orders all moments
	wall time.Time
	era  int // odd while a node's clock may be wrong
}

// isWithin reports whether all clocks agree that less than d has passed since from. A queue counts whole
// milliseconds.
func (m moment) isWithin(d time.Duration, from moment) bool {
	return d > 0 && m.era == from.era && m.era%2 == 0 && m.wall.Sub(from.wall) < d-time.Millisecond
}

// result is what a client knows about a write.
type result string

const (
	unknown   result = "unknown"
	confirmed result = "confirmed"
	failed    result = "failed"
)

// outcome is what a worker does with a delivery.
type outcome string

const (
	accept outcome = "accept"
	commit outcome = "commit" // with Tx.Ack and an effect
	reject outcome = "reject"
	fail   outcome = "fail"
	retry  outcome = "retry"  // after retryDelay
	snooze outcome = "snooze" // for retryDelay
)

// job is the history of one record.
type job struct {
	id       int
	key      string // "" for none
	delay    time.Duration
	success  outcome // accept or commit
	created  moment
	produced result

	deliveries []*delivery
}

// delivery is one delivery of a job, as its worker saw it.
type delivery struct {
	id      int // the index in job.deliveries
	offset  leat.Offset
	attempt int
	// The job was acquired between started, when its worker started, and seen. Its outcome was sent after
	// decided.
	started, seen, decided moment
	outcome                outcome
	result                 result
}

// follows reports whether the queue certainly made d after c, another delivery of the same job. An
// attempt is repeated only if its worker has returned the job.
func (d *delivery) follows(c *delivery) bool {
	return d.attempt > c.attempt || d.attempt == c.attempt && d.seen.tick > c.seen.tick || d.started.tick > c.seen.tick
}

func (j *job) String() string {
	s := fmt.Sprintf("job %d (key %q, delay %v, produced at tick %d: %s)", j.id, j.key, j.delay, j.created.tick, j.produced)
	for _, d := range j.deliveries {
		s += fmt.Sprintf("\n\t%d: offset %d attempt %d, seen at %s; ticks %d, %d, %d; %s: %s", d.id, d.offset, d.attempt,
			d.seen.wall.Format(time.StampMilli), d.started.tick, d.seen.tick, d.decided.tick, d.outcome, d.result)
	}
	return s
}
