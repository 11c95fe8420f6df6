package clockguard

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Guard keeps the confirmed time of one Log. It sets no timer on its clock, and is safe for concurrent use.
type Guard struct {
	source  source
	logger  *slog.Logger
	store   Store // nil before Load
	started int64 // the monotonic time at New

	wake     chan struct{} // asks Run for a poll or a Save; capacity 1, never closed
	polling  chan struct{} // a mutex for polls, poll and decided; acquired before mu
	poll     func(all bool) Poll
	decided  int64                     // the monotonic time of the last decisive poll, or of New
	agreed   atomic.Pointer[agreement] // nil before Join
	followed atomic.Pointer[followed]  // nil before Follow

	mu     sync.Mutex
	line   timeline
	steady int64         // the monotonic time of line.Wall
	slept  time.Duration // source.sleep at that time
	swept  int64         // see Swept
	steps  int           // of the wall clock, since New
	saved  savedState
}

// New returns a Guard that takes the clock's present time as confirmed, unless Load is called. logger may be nil.
func New(clock base.Clock, logger *slog.Logger) *Guard {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	g := &Guard{source: newSource(clock), logger: logger, wake: make(chan struct{}, 1), polling: make(chan struct{}, 1)}
	wall, steady := g.source.read()
	g.line.Wall, g.steady, g.started, g.decided = wall.UnixMilli(), steady, steady, steady
	g.swept = g.line.Wall
	g.line.Uncorrected.include(g.line.Wall-tolerance, g.line.Wall)
	g.slept, _ = g.source.sleep()
	return g
}

// Read returns the confirmed time. After the clock of a cluster node has leapt, it waits for a poll.
func (g *Guard) Read() Reading {
	if f := g.followed.Load(); f != nil {
		_, steady := g.source.read()
		return f.at(steady)
	}
	r := g.read()
	g.mu.Lock()
	defer g.mu.Unlock()
	t := &g.line
	t.Ahead = t.Ahead.beyond(r.Confirmed)
	// While the clock may be behind, true timestamps look like those of a clock that was ahead.
	if a := g.agreed.Load(); len(t.Ahead) > 0 && (!t.mayBeBehind() || a != nil && !a.partial) {
		r.Corrections = slices.Concat(r.Corrections, t.Ahead.beyond(r.Wall))
	}
	return r
}

func (g *Guard) read() Reading {
	g.mu.Lock()
	v := g.voteLocked()
	steady := g.steady
	r := Reading{Wall: v.Wall, Confirmed: v.Wall - v.lag(v.Full), Resumed: v.Wall - v.Age, Reached: v.Wall, Corrections: g.line.Corrections}
	if s, ok := g.line.recentSetback(); ok {
		r.Reached = max(r.Wall, s.Reached)
	}
	g.mu.Unlock()
	a := g.agreed.Load()
	if a == nil {
		return r
	}
	if a.outdated(r.Wall, steady) {
		g.renew(a)
	}
	// The clock may have stepped between the reading and the poll.
	if a = g.agreed.Load(); a.outdated(r.Wall, steady) {
		r.Wall = a.wall
	}
	if r.Wall += a.offset; a.offset != 0 || r.Reached < r.Wall {
		r.Reached = r.Wall
	}
	r.Confirmed, r.Resumed = r.Wall-a.lag, a.resumed
	return r
}

// Now returns Reading.Confirmed.
func (g *Guard) Now() time.Time { return time.UnixMilli(g.Read().Confirmed) }

// Due is Reading.Due for a time of the wall clock.
func (g *Guard) Due(t time.Time, age time.Duration) bool {
	return g.Read().Due(base.UnixMillis(t), age)
}

// Swept records that a pass over all data has deleted what was due at r.
func (g *Guard) Swept(r Reading) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.swept = r.Confirmed
}

// Overdue reports whether the last such pass, in this run or an earlier one, is at least d ago.
func (g *Guard) Overdue(d time.Duration) bool {
	now := g.Read().Confirmed
	g.mu.Lock()
	defer g.mu.Unlock()
	return abs(now-g.swept) >= d.Milliseconds()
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
		if !known || g.agreed.Load() != nil { // the step may be a sleep, or an error that the other nodes outvote
			t.Uncorrected = span{}
		}
		// A step soon after the start is a time server's first correction, unless it may be a sleep.
		if ran := steady - g.started; wall-t.Wall > tolerance && (known && ran < grace || t.Wall < UnsetBefore) {
			t.suspect(t.Wall - ran - tolerance)
		}
	}
	if d := wall - t.Wall; abs(d) > tolerance {
		g.logger.Warn("wall clock stepped", "by", duration(d))
		g.steps++
		base.Signal(g.wake)
	}
	t.move(wall, true)
	if !g.source.manual && g.outdatedLocked() { // a test does not expect a write from advancing its clock
		base.Signal(g.wake)
	}
}

// Alerts describes a step of the clock during its grace period, or a disagreement with other nodes.
func (g *Guard) Alerts() (alerts []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if a := g.agreed.Load(); a != nil && a.alert != "" {
		return []string{a.alert}
	}
	if ahead := g.voteLocked().LagSteps; ahead > 0 {
		alerts = append(alerts, fmt.Sprintf("clock stepped ahead by %v; unless it is corrected within an hour of the step, "+
			"data that has expired by the new time is deleted", duration(ahead)))
	}
	if s, ok := g.line.recentSetback(); ok && s.Reached-s.Low > tolerance {
		alerts = append(alerts, fmt.Sprintf("clock stepped back by %v; check the system time", duration(s.Reached-s.Low)))
	}
	return alerts
}

// duration converts milliseconds for a message.
func duration(ms int64) time.Duration {
	return time.UnixMilli(ms).Sub(time.UnixMilli(0)).Round(time.Second) // Sub saturates
}
