package base

import (
	"context"
	"math/rand/v2"
	"time"
)

// Bounds of the backoff while waiting for a leader.
const (
	LeaderBackoffMin = 10 * time.Millisecond
	LeaderBackoffMax = 250 * time.Millisecond
)

// Backoff is an exponential backoff from min to max, with ±20% jitter. A wait that is cut short by
// the early channel does not double the delay, because such wakeups may be unrelated and come in
// bursts.
type Backoff struct {
	clock    Clock
	min, max time.Duration
	next     time.Duration
	waited   bool
}

func NewBackoff(clock Clock, min, max time.Duration) *Backoff {
	return &Backoff{clock: clock, min: min, max: max, next: min}
}

// First reports whether Wait has not been called since creation or Reset.
func (b *Backoff) First() bool { return !b.waited }

func (b *Backoff) Reset() { b.next, b.waited = b.min, false }

// Wait blocks until the delay elapses or early is closed. It returns ctx's cause if ctx ends first.
func (b *Backoff) Wait(ctx context.Context, early <-chan struct{}) error {
	d := b.next
	b.waited = true
	d += time.Duration(rand.Int64N(int64(d/5)*2+1)) - d/5
	t := b.clock.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C():
		b.next = NextDelay(b.next, b.min, b.max)
	case <-early:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// NextDelay returns the delay that follows last in an exponential backoff from lo to hi, without
// jitter. last is 0 before the first delay. It is for callers that cannot block in Backoff.Wait.
func NextDelay(last, lo, hi time.Duration) time.Duration { return min(max(2*last, lo), hi) }
