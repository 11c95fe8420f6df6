package leattest

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/fakeclock"
)

// Clock is a fake clock for tests. Only Advance and Jump move it. It is safe for concurrent use.
type Clock struct{ manual fakeclock.Manual }

var _ base.Clock = (*Clock)(nil)

// NewClock returns a clock set to start.
func NewClock(start time.Time) *Clock {
	c := new(Clock)
	c.manual.Set(start)
	return c
}

// Now returns the clock's current time.
func (c *Clock) Now() time.Time { return c.manual.Now() }

// Elapsed returns the monotonic time since the clock was created: the sum of all Advances, ignoring
// Jumps. A Log uses it to measure how long group members have been silent.
func (c *Clock) Elapsed() time.Duration { return c.manual.Elapsed() }

// NewTimer returns a timer that fires when the clock has advanced by d, or immediately if d is not
// positive.
func (c *Clock) NewTimer(d time.Duration) base.Timer { return c.manual.NewTimer(d) }

// Advance moves the clock forward by d and fires the timers that are due. Each timer delivers its
// own deadline. Timers fire in deadline order, and in the order they were set if their deadlines
// are equal. Advance does nothing if d is not positive.
//
// Advance does not wait for the goroutines that the timers wake. A timer set concurrently counts
// from the new time.
//
// Consumer group members and the locks of workers in this process survive any d, as if the process had
// been paused for that long; running jobs still time out. To make a member lose its partitions for not
// polling, advance by an eighth of its max.poll.interval.ms at a time, and let the member observe each step.
func (c *Clock) Advance(d time.Duration) { c.manual.Advance(d) }

// Jump steps the wall clock by d, backward if d is negative, as an operator or a time server would.
// Now changes by d. No timer fires, and every timer keeps its remaining duration. A step does not add to
// the age of a Log's data. A Jump ahead while the Log is closed is downtime, which counts after a further
// Advance of an hour.
func (c *Clock) Jump(d time.Duration) { c.manual.Jump(d) }

// Pending returns the number of timers waiting to fire.
func (c *Clock) Pending() int { return c.manual.Pending() }

// BlockUntil blocks until at least n timers are waiting to fire. It returns ctx's error if ctx is
// done first.
func (c *Clock) BlockUntil(ctx context.Context, n int) error { return c.manual.BlockUntil(ctx, n) }
