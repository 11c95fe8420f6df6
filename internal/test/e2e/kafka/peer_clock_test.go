package kafka

import (
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// recordingClock is the system clock, except that timers shorter than a minute fire immediately. It
// records the timers' durations.
type recordingClock struct {
	base.SystemClock
	mu     sync.Mutex
	timers []time.Duration
}

func (c *recordingClock) NewTimer(d time.Duration) base.Timer {
	c.mu.Lock()
	c.timers = append(c.timers, d)
	c.mu.Unlock()
	if d < time.Minute {
		d = 0
	}
	return c.SystemClock.NewTimer(d)
}

// pauses returns the recorded durations.
func (c *recordingClock) pauses() []time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.timers)
}
