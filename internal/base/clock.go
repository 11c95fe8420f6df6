package base

import (
	"context"
	"math"
	"time"
)

// Clock is a source of time. A Log uses the system clock, and tests supply their own.
// Implementations must be safe for concurrent use.
type Clock interface {
	// Now returns the current time.
	Now() time.Time
	// NewTimer returns a timer that fires once after d, or immediately if d <= 0.
	NewTimer(d time.Duration) Timer
}

// Timer is a timer created by a Clock. It has the semantics of time.Timer since Go 1.23: after Stop
// or Reset returns, C delivers no stale value.
type Timer interface {
	// C returns the channel that receives the time at which the timer fired.
	C() <-chan time.Time
	// Stop prevents the timer from firing, and reports whether the timer was running.
	Stop() bool
	// Reset makes the timer fire after d, and reports whether the timer was running.
	Reset(d time.Duration) bool
}

// Steady returns a monotonic version of c.Now, for measuring elapsed time regardless of clock
// adjustments. The system clock's times already have a monotonic reading. Any other clock must have
// an Elapsed method, or else its adjustments remain visible.
func Steady(c Clock) func() time.Time {
	e, ok := c.(interface{ Elapsed() time.Duration })
	if !ok {
		return c.Now
	}
	start := c.Now().Add(-e.Elapsed())
	return func() time.Time { return start.Add(e.Elapsed()) }
}

// UnixMillis is t.UnixMilli, but returns the nearest value for a time that is out of range.
func UnixMillis(t time.Time) int64 {
	switch seconds := t.Unix(); {
	case seconds >= math.MaxInt64/1000:
		return math.MaxInt64
	case seconds < math.MinInt64/1000:
		return math.MinInt64
	}
	return t.UnixMilli()
}

// FromUnixMillis is time.UnixMilli, but returns the zero time for -1, Kafka's missing timestamp.
func FromUnixMillis(ms int64) time.Time {
	if ms == -1 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// Sleep blocks until d has elapsed on c. It returns ctx's cause if ctx ends first.
func Sleep(ctx context.Context, c Clock, d time.Duration) error {
	t := c.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// SleepUntil is Sleep until a time, as told by now. It also ends if a test's clock leaps past that time while the timer
// is being set.
func SleepUntil(ctx context.Context, c Clock, now func() time.Time, t time.Time) error {
	before := now()
	timer := c.NewTimer(t.Sub(before))
	defer timer.Stop()
	if after := now(); !after.Before(t) {
		return nil
	} else if after.Sub(before) > time.Millisecond {
		timer.Reset(t.Sub(after))
	}
	select {
	case <-timer.C():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// SystemClock is the Clock of the operating system.
type SystemClock struct{}

var _ Clock = SystemClock{}

// Now returns time.Now().
func (SystemClock) Now() time.Time { return time.Now() }

// NewTimer returns a Timer backed by a time.Timer.
func (SystemClock) NewTimer(d time.Duration) Timer { return systemTimer{time.NewTimer(d)} }

type systemTimer struct{ *time.Timer }

func (t systemTimer) C() <-chan time.Time { return t.Timer.C }
