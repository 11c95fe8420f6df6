package clockguard

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

// source reads the wall time and the monotonic time of a clock together.
type source struct {
	clock   base.Clock
	start   time.Time
	elapsed func() time.Duration // nil if the clock has no such method
	slept   func() time.Duration // see Slept
	trusted bool                 // the clock has no monotonic time
	manual  bool                 // a test advances the clock, also while the Log is closed
}

func newSource(c base.Clock) source {
	s := source{clock: c, start: c.Now(), slept: func() time.Duration { return 0 }}
	switch c := c.(type) {
	case base.SystemClock:
		s.slept = Slept
	case interface{ Elapsed() time.Duration }:
		s.elapsed = c.Elapsed
		_, s.manual = c.(interface{ Advance(time.Duration) })
	default:
		s.trusted = s.start == s.start.Round(0) // Round strips the monotonic reading
	}
	return s
}

// read returns the wall time, and the monotonic time in milliseconds.
func (s *source) read() (wall time.Time, steady int64) {
	if s.elapsed == nil {
		wall = s.clock.Now()
		return wall, s.steadyAt(wall)
	}
	const attemptsMax = 8
	for attempt := 1; ; attempt++ { // an advance between the two readings would look like a step
		before := s.elapsed()
		wall = s.clock.Now()
		if s.elapsed()-before < time.Second || attempt == attemptsMax {
			return wall, before.Milliseconds()
		}
	}
}

// steadyAt returns the monotonic time of a reading that was just taken.
func (s *source) steadyAt(now time.Time) int64 {
	if s.elapsed != nil {
		return s.elapsed().Milliseconds()
	}
	return now.Sub(s.start).Milliseconds()
}
