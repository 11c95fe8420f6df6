package fakeclock

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Manual is a clock that moves, and fires timers, only when the test says so. The zero value is at the
// zero time.
type Manual struct {
	mu      sync.Mutex
	wall    time.Time
	elapsed time.Duration // sum of all Advances; the time base of timers
	created uint64        // timers armed so far; orders timers with the same deadline
	pending []*timer      // armed timers, sorted by at, then seq
	waiters []waiter      // blocked BlockUntil calls
}

var _ base.Clock = (*Manual)(nil)

type waiter struct {
	n    int
	done chan struct{} // closed under mu when the n-th timer is armed
}

// NewManual returns a clock set to start.
func NewManual(start time.Time) *Manual {
	return &Manual{wall: start.Round(0)}
}

// Now returns the clock's current time.
func (c *Manual) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.wall
}

// Elapsed returns the monotonic time since the clock was created: the sum of all Advances, ignoring
// Jumps.
func (c *Manual) Elapsed() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.elapsed
}

// NewTimer returns a timer that fires when the clock has advanced by d, or immediately if d is not
// positive.
func (c *Manual) NewTimer(d time.Duration) base.Timer {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &timer{clock: c, c: make(chan time.Time, 1)}
	c.armLocked(t, d)
	return t
}

// Advance moves the clock forward by d and fires the timers that are due. Each timer delivers its
// own deadline. Timers fire in deadline order, and in the order they were set if their deadlines
// are equal. Advance does nothing if d is not positive.
//
// Advance does not wait for the goroutines that the timers wake. A timer set concurrently counts
// from the new time.
func (c *Manual) Advance(d time.Duration) {
	if d <= 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.elapsed
	start := c.wall
	c.elapsed += d
	c.wall = c.wall.Add(d)
	due := 0
	for ; due < len(c.pending) && c.pending[due].at <= c.elapsed; due++ {
		t := c.pending[due]
		t.c <- start.Add(t.at - before)
	}
	c.pending = slices.Delete(c.pending, 0, due)
}

// Jump steps the wall clock by d, backward if d is negative, as an operator or a time server would.
// Now changes by d. No timer fires, and every timer keeps its remaining duration.
func (c *Manual) Jump(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wall = c.wall.Add(d)
}

// Set is like Jump, but steps the wall clock to t.
func (c *Manual) Set(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wall = t.Round(0)
}

// Pending returns the number of timers waiting to fire.
func (c *Manual) Pending() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pending)
}

// BlockUntil blocks until at least n timers are waiting to fire. It returns ctx's error if ctx is
// done first.
func (c *Manual) BlockUntil(ctx context.Context, n int) error {
	c.mu.Lock()
	if len(c.pending) >= n {
		c.mu.Unlock()
		return nil
	}
	w := waiter{n: n, done: make(chan struct{})}
	c.waiters = append(c.waiters, w)
	c.mu.Unlock()

	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiters = slices.DeleteFunc(c.waiters, func(other waiter) bool { return other.done == w.done })
	return ctx.Err()
}

// armLocked schedules t to fire after d. The timer must not be pending, and its channel must be
// empty.
func (c *Manual) armLocked(t *timer, d time.Duration) {
	if d <= 0 {
		t.c <- c.wall
		return
	}
	t.at = c.elapsed + d
	if t.at < c.elapsed { // overflow: never fire
		t.at = 1<<63 - 1
	}
	c.created++
	t.seq = c.created
	i, _ := slices.BinarySearchFunc(c.pending, t, compareTimers)
	c.pending = slices.Insert(c.pending, i, t)
	c.waiters = slices.DeleteFunc(c.waiters, func(w waiter) bool {
		if len(c.pending) < w.n {
			return false
		}
		close(w.done)
		return true
	})
}

// disarmLocked drains t's channel or removes t from the pending list. It reports whether it did
// either.
func (c *Manual) disarmLocked(t *timer) bool {
	select {
	case <-t.c:
		return true
	default:
	}
	i, found := slices.BinarySearchFunc(c.pending, t, compareTimers)
	if found {
		c.pending = slices.Delete(c.pending, i, i+1)
	}
	return found
}

// timer is a timer of a Manual. It is never both in the clock's pending list and holding a value in
// its channel.
type timer struct {
	clock *Manual
	c     chan time.Time // never closed

	at  time.Duration // deadline in terms of Manual.elapsed; at and seq are guarded by clock.mu
	seq uint64
}

var _ base.Timer = (*timer)(nil)

func compareTimers(a, b *timer) int {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq))
}

func (t *timer) C() <-chan time.Time { return t.c }

func (t *timer) Stop() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	return t.clock.disarmLocked(t)
}

func (t *timer) Reset(d time.Duration) bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	running := t.clock.disarmLocked(t)
	t.clock.armLocked(t, d)
	return running
}
