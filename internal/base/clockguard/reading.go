package clockguard

import (
	"math"
	"time"
)

// Reading is what a Guard knows at one moment. All times are Unix milliseconds. Its fields are part of the dial protocol.
type Reading struct {
	// Wall is the time of the wall clock, or of the other nodes if they outvote it.
	Wall int64
	// Confirmed is a time that has passed, by rule 1 of the package. It can move back, and is near 0 while nothing is confirmed. Compare
	// timestamps with it, but never store it as one.
	Confirmed int64
	// Resumed is when the newest gap ended. Monotonic time has measured the age of later timestamps.
	Resumed int64
	// Reached is Wall or, soon after a step back, the time without that step. Timestamps up to it are not in the future.
	Reached int64
	// Corrections translate the timestamps from before a step, by rule 2 of the package.
	Corrections
}

// At returns the Reading of a clock that is known to be right.
func At(ms int64) Reading {
	return Reading{Wall: ms, Confirmed: ms, Resumed: math.MinInt64, Reached: ms}
}

// Due reports whether something with a timestamp has reached an age.
func (r Reading) Due(ms int64, age time.Duration) bool {
	return r.Latest(ms) <= r.ConfirmedFor(ms)-age.Milliseconds()
}

// ConfirmedFor returns the time with which to compare the deadline of something that was written at ms.
func (r Reading) ConfirmedFor(ms int64) int64 {
	if min(ms, r.Latest(ms)) >= r.Resumed {
		// A row with a TTL of a minute was written after the Log opened. It need not wait for the downtime to be confirmed.
		return r.Wall
	}
	return r.Confirmed
}

// Skipped reports whether the clock has passed a deadline only within a gap that is not confirmed yet.
func (r Reading) Skipped(deadline int64) bool { return r.Confirmed < deadline && deadline < r.Resumed }

// IdleBefore returns the timestamp below which clients have been idle for d. After a correction, they have Grace to
// renew their timestamps.
func (r Reading) IdleBefore(d time.Duration) int64 {
	before := r.Confirmed - d.Milliseconds()
	for _, c := range r.Corrections {
		recentlyCorrected := c.By > 0 && r.Wall < c.End+grace
		if recentlyCorrected {
			before = min(before, c.From)
		}
	}
	return before
}

// BeforeSteps returns Reading.Wall without the steps that are in their grace period. It may block like Read.
func (g *Guard) BeforeSteps() int64 {
	if g.agreed.Load() != nil {
		g.Read() // renews an outdated agreement
		return g.Unstepped(g.source.clock.Now())
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observeLocked()
	return g.window.Wall - g.window.lagSteps()
}
