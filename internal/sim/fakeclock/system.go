package fakeclock

import (
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Stopped is a clock whose time changes only through Set, while its timers run on the system's clock.
// The zero value is at the zero time.
type Stopped struct {
	base.SystemClock
	wall Manual
}

// StoppedAt returns a clock that is stopped at t.
func StoppedAt(t time.Time) *Stopped {
	c := new(Stopped)
	c.Set(t)
	return c
}

// Now returns the time of the last Set.
func (c *Stopped) Now() time.Time { return c.wall.Now() }

// Set changes the time.
func (c *Stopped) Set(t time.Time) { c.wall.Set(t) }

// Shifted is the system's clock plus an offset.
type Shifted struct {
	base.SystemClock
	offset atomic.Int64
}

// Now returns the system's time plus the offset.
func (c *Shifted) Now() time.Time { return time.Now().Add(time.Duration(c.offset.Load())) }

// Shift adds d to the offset. Timers are unaffected.
func (c *Shifted) Shift(d time.Duration) { c.offset.Add(int64(d)) }

// Instant is a clock on which nothing waits: a new timer advances the time by its duration, and fires
// at once. A timer that is reset runs on the system's clock.
type Instant struct{ passed atomic.Int64 }

// Now returns a fixed time in 2023 plus the durations of all timers so far.
func (c *Instant) Now() time.Time {
	return time.Unix(1_700_000_000, 0).Add(time.Duration(c.passed.Load()))
}

// NewTimer advances the time by d, and returns a timer that fires at once.
func (c *Instant) NewTimer(d time.Duration) base.Timer {
	c.passed.Add(int64(d))
	return base.SystemClock{}.NewTimer(0)
}
