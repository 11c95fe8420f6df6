package replication

import (
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// limiter limits throughput to bytesPerSecond, with a burst allowance. It is safe for concurrent
// use; callers are served in order.
type limiter struct {
	clock base.Clock
	burst time.Duration

	mu             sync.Mutex
	bytesPerSecond int64         // 0: no limit
	next           time.Time     // when the bytes admitted so far are paid off
	changed        chan struct{} // closed and replaced when the limit changes
}

// limiterBurst compensates for timers that fire late. A larger burst would delay other writes to
// the receiver's disk.
const limiterBurst = 20 * time.Millisecond

func newLimiter(clock base.Clock, bytesPerSecond int64) *limiter {
	return &limiter{clock: clock, bytesPerSecond: bytesPerSecond, burst: limiterBurst, changed: make(chan struct{})}
}

// set changes the limit, also for current waiters. Zero means no limit.
func (l *limiter) set(bytesPerSecond int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if bytesPerSecond == l.bytesPerSecond {
		return
	}
	l.bytesPerSecond, l.next = bytesPerSecond, time.Time{}
	close(l.changed)
	l.changed = make(chan struct{})
}

// limit returns the current limit.
func (l *limiter) limit() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytesPerSecond
}

// wait blocks until n bytes are admitted. It returns false if stop is closed first.
func (l *limiter) wait(n int, stop <-chan struct{}) bool {
	for {
		d, changed := l.reserve(n)
		if d <= 0 {
			return true
		}
		timer := l.clock.NewTimer(d)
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

// reserve reserves n bytes. It returns the delay until they are admitted, and a channel that is
// closed if a limit change voids the reservation.
func (l *limiter) reserve(n int) (time.Duration, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytesPerSecond == 0 {
		return 0, nil
	}
	now := l.clock.Now()
	if earliest := now.Add(-l.burst); l.next.Before(earliest) {
		l.next = earliest
	}
	at := l.next
	l.next = at.Add(time.Duration(float64(n) / float64(l.bytesPerSecond) * float64(time.Second)))
	return at.Sub(now), l.changed
}
