// Package ratelimit limits the rate of bytes or events.
//
// Unlike golang.org/x/time/rate, it admits a request of any size, applies a new limit to current
// waiters, and takes its time from a base.Clock.
package ratelimit

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Options configures a Limiter. By default, unused time earns no credit.
type Options struct {
	// Clock defaults to the system clock.
	Clock base.Clock
	// Per is the period that the limit refers to. Default one second.
	Per time.Duration
	// CatchUp is how far callers may fall behind schedule and still make up for all of it.
	CatchUp time.Duration
	// Burst is the credit at the start, and after falling behind by more than CatchUp. It must not
	// exceed CatchUp.
	Burst time.Duration
}

// Limiter admits units at a limited rate. It is safe for concurrent use; callers are served in
// order.
type Limiter struct {
	o Options

	mu      sync.Mutex
	limit   int64         // units per o.Per; 0: no limit
	next    time.Time     // when the units admitted so far are paid off
	changed chan struct{} // closed and replaced when the limit changes
}

// New returns a Limiter that admits limit units per period. Zero means no limit.
func New(limit int64, o Options) *Limiter {
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	o.Per = cmp.Or(o.Per, time.Second)
	return &Limiter{o: o, limit: limit, changed: make(chan struct{})}
}

// SetLimit changes the limit, also for current waiters. Zero means no limit.
func (l *Limiter) SetLimit(limit int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if limit == l.limit {
		return
	}
	l.limit, l.next = limit, time.Time{}
	close(l.changed)
	l.changed = make(chan struct{})
}

// Limit returns the current limit.
func (l *Limiter) Limit() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.limit
}

// Wait admits n units once all earlier ones are paid off. It returns false if stop is closed first.
func (l *Limiter) Wait(n int64, stop <-chan struct{}) bool {
	for {
		d, changed := l.reserve(n)
		if d <= 0 {
			return true
		}
		timer := l.o.Clock.NewTimer(d)
		select {
		case <-timer.C():
			return true
		case <-stop:
			timer.Stop()
			return false
		case <-changed:
			timer.Stop()
		}
	}
}

// Spend accounts for n units that were already used, and blocks until they are paid off or ctx is
// done. It returns ctx.Err().
func (l *Limiter) Spend(ctx context.Context, n int64) error {
	if n > 0 {
		l.reserve(n)
		l.Wait(0, ctx.Done())
	}
	return ctx.Err()
}

// Charge accounts for n units without blocking. Later callers wait for them.
func (l *Limiter) Charge(n int64) { l.reserve(n) }

// reserve reserves n units. It returns the delay until they are admitted, and a channel that is
// closed if a limit change voids the reservation.
func (l *Limiter) reserve(n int64) (time.Duration, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit <= 0 {
		return 0, nil
	}
	now := l.o.Clock.Now()
	if l.next.Before(now.Add(-l.o.CatchUp)) {
		l.next = now.Add(-l.o.Burst)
	}
	at := l.next
	l.next = at.Add(time.Duration(float64(n) / float64(l.limit) * float64(l.o.Per)))
	return at.Sub(now), l.changed
}
