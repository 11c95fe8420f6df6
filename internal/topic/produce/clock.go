package produce

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

// millisClock reads a clock to the millisecond, the resolution of timestamps. time.Now reads both
// the wall clock and the monotonic clock, a sixth of the cost of a small record. Within one
// millisecond of the wall clock, millisClock reads only the monotonic clock.
type millisClock struct {
	clock  base.Clock
	system bool // clock is the system's, which time.Since also reads
	last   time.Time
	left   time.Duration // from last to the next millisecond; 0 before the first reading
}

func newMillisClock(c base.Clock) millisClock {
	_, system := c.(base.SystemClock)
	return millisClock{clock: c, system: system}
}

// now returns a time in the current millisecond that is not in the future.
func (c *millisClock) now() time.Time {
	if !c.system {
		return c.clock.Now()
	}
	if c.left == 0 || time.Since(c.last) >= c.left {
		c.last = time.Now()
		c.left = time.Millisecond - time.Duration(c.last.Nanosecond())%time.Millisecond
	}
	return c.last
}
