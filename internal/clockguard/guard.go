package clockguard

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Guard keeps the confirmed time of one Log. It sets no timer on its clock, and is safe for concurrent use.
type Guard struct {
	source source
	logger *slog.Logger
	store  Store // nil before Load

	mu      sync.Mutex
	line    timeline
	steady  int64         // the monotonic time of line.Wall
	slept   time.Duration // source.sleep at that time
	started int64         // the monotonic time at New
}

// New returns a Guard that takes the clock's present time as confirmed, unless Load is called. logger may be nil.
func New(clock base.Clock, logger *slog.Logger) *Guard {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	g := &Guard{source: newSource(clock), logger: logger}
	wall, steady := g.source.read()
	g.line.Wall, g.steady, g.started = wall.UnixMilli(), steady, steady
	g.slept, _ = g.source.sleep()
	return g
}

// Reading is the confirmed time at one moment.
type Reading struct {
	// Confirmed is a time that has passed, in Unix milliseconds. It can move back, and is near 0 while nothing is
	// confirmed. Compare timestamps with it, but never store it as one.
	Confirmed int64
	Corrections
}

// Due reports whether something with a timestamp, in Unix milliseconds, has reached an age.
func (r Reading) Due(ms int64, age time.Duration) bool {
	return r.Latest(ms) <= r.Confirmed-age.Milliseconds()
}

// Read returns the confirmed time.
func (g *Guard) Read() Reading {
	full := g.store != nil && g.store.Full()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observeLocked()
	return Reading{Confirmed: g.line.Wall - g.line.lag(full), Corrections: g.line.Corrections}
}

// Now returns Reading.Confirmed.
func (g *Guard) Now() time.Time { return time.UnixMilli(g.Read().Confirmed) }

// Due is Reading.Due for a time of the wall clock.
func (g *Guard) Due(t time.Time, age time.Duration) bool {
	return g.Read().Due(base.UnixMillis(t), age)
}

// observeLocked brings the timeline up to date.
func (g *Guard) observeLocked() {
	now, steady := g.source.read()
	wall, t := now.UnixMilli(), &g.line
	if g.source.trusted {
		t.Wall, g.steady = wall, steady
		return
	}
	t.run(steady - g.steady)
	g.steady = steady
	if wall-t.Wall > tolerance {
		slept, known := g.source.sleep()
		t.move(min(wall, t.Wall+(slept-g.slept).Milliseconds()), false)
		g.slept = slept
		// A step soon after the start is a time server's first correction, unless it may be a sleep.
		if ran := steady - g.started; wall-t.Wall > tolerance && (known && ran < grace || t.Wall < unsetBefore) {
			t.suspect(t.Wall - ran - tolerance)
		}
	}
	if d := wall - t.Wall; max(d, -d) > tolerance {
		g.logger.Warn("wall clock stepped", "by", duration(d))
	}
	t.move(wall, true)
}

// Alerts describes a step of the clock during its grace period.
func (g *Guard) Alerts() (alerts []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observeLocked()
	var ahead int64
	for _, gap := range g.line.Gaps {
		if gap.Step {
			ahead += gap.Size
		}
	}
	if ahead > 0 {
		alerts = append(alerts, fmt.Sprintf("clock stepped ahead by %v; unless it is corrected within an hour of the step, "+
			"data that has expired by the new time is deleted", duration(ahead)))
	}
	if s := g.line.Setback; s != nil && s.Age < grace && s.Reached-s.Low > tolerance {
		alerts = append(alerts, fmt.Sprintf("clock stepped back by %v; check the system time", duration(s.Reached-s.Low)))
	}
	return alerts
}

// duration converts milliseconds for a message.
func duration(ms int64) time.Duration {
	return time.UnixMilli(ms).Sub(time.UnixMilli(0)).Round(time.Second) // Sub saturates
}
