package clockguard

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Guard applies the rules of the package for one Log. It sets no timer on its clock, and is safe for concurrent use.
type Guard struct {
	source  source
	logger  *slog.Logger
	store   Store // nil before Load
	started int64 // the monotonic time at New

	wake     chan struct{} // asks Run for a poll or a Save; capacity 1, never closed
	polling  chan struct{} // a mutex for polls and poll; acquired before mu
	poll     func(all bool) Poll
	agreed   atomic.Pointer[agreement] // nil before Join; a poll replaces it under mu, together with history
	followed atomic.Pointer[followed]  // nil before Follow

	mu      sync.Mutex
	window  window
	history history
	opened  history       // history before this machine's clock affected it; see apply
	steady  int64         // the monotonic time of window.Wall and history.Wall
	slept   time.Duration // source.slept at that time
	swept   int64         // see Swept
	steps   int           // of the wall clock or of the cluster's time, since New
	saved   savedState
	// uncounted is the last downtime that history took for a correction of the clock, and the monotonic time of that.
	uncounted struct{ size, steady int64 }
}

// New returns a Guard that takes the clock's present time as confirmed, unless Load is called. logger may be nil.
func New(clock base.Clock, logger *slog.Logger) *Guard {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	g := &Guard{source: newSource(clock), logger: logger, wake: make(chan struct{}, 1), polling: make(chan struct{}, 1)}
	now, steady := g.source.read()
	wall := now.UnixMilli()
	g.window.Wall, g.history.Wall, g.swept = wall, wall, wall
	g.opened = history{Wall: wall, Closed: true, New: true}
	g.steady, g.started = steady, steady
	g.slept = g.source.slept()
	return g
}

// Read returns the confirmed time and the corrections. After the clock of a cluster node has jumped, it waits for a poll.
func (g *Guard) Read() Reading {
	if f := g.followed.Load(); f != nil {
		_, steady := g.source.read()
		return f.at(steady)
	}
	if a := g.agreed.Load(); a != nil {
		now, steady := g.source.read()
		if a.outdated(now.UnixMilli(), steady) {
			g.renew(a)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.voteLocked()
	r := Reading{Wall: v.Wall, Confirmed: v.Wall - v.lag(v.Full), Resumed: v.Wall - v.Age, Reached: v.Wall + g.window.shortfall()}
	a := g.agreed.Load()
	if a != nil {
		r = a.overrule(r, g.steady)
	}
	r.Corrections = g.history.corrections(r.Wall)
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

// Alerts describes the steps of the last hour, or a disagreement with other nodes.
func (g *Guard) Alerts() (alerts []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if a := g.agreed.Load(); a != nil && a.alert != "" {
		return []string{a.alert}
	}
	g.observeLocked()
	if ahead := g.window.lagSteps(); ahead > 0 {
		alerts = append(alerts, fmt.Sprintf("clock stepped ahead by %v; check the system time. "+
			"The step does not add to the age of data, so data may outlast its retention", duration(ahead)))
	}
	if back := g.window.shortfall(); back > tolerance {
		alerts = append(alerts, fmt.Sprintf("clock stepped back by %v; check the system time", duration(back)))
	}
	if u := g.uncounted; u.size > 0 && g.steady-u.steady < grace {
		alerts = append(alerts, fmt.Sprintf("clock may have been corrected while the Log was closed; "+
			"%v of downtime does not add to the age of data, so data may outlast its retention", duration(u.size)))
	}
	return alerts
}

// observeLocked reads the clock, and brings the window and the history up to date.
func (g *Guard) observeLocked() {
	now, steady := g.source.read()
	wall, ran := now.UnixMilli(), steady-g.steady
	g.steady = steady
	if g.source.trusted {
		g.window.Wall = wall
		return
	}
	g.window.run(ran)
	g.history.run(ran)
	g.opened.run(ran)
	if jump := wall - g.window.Wall; jump > tolerance {
		// Monotonic time stops while the machine is suspended. As much of the jump as the system has slept is downtime.
		slept := g.source.slept()
		asleep := min(jump, (slept - g.slept).Milliseconds())
		g.slept = slept
		g.window.move(g.window.Wall+asleep, false)
		uncounted := g.history.move(g.history.Wall+asleep, ran, true)
		g.noteUncountedLocked(uncounted)
	}
	if step := wall - g.window.Wall; abs(step) > tolerance {
		g.logger.Warn("wall clock stepped", "by", duration(step))
		g.noteStepLocked()
	}
	g.window.move(wall, true)
	// A cluster node takes its timestamps from the cluster's time, so only polls show the steps that affect them.
	if g.agreed.Load() == nil {
		g.history.observe(wall, ran)
	}
	if !g.source.manual && g.outdatedLocked() { // a test does not expect a write from advancing its clock
		base.Signal(g.wake)
	}
}

// noteStepLocked asks for a Save that reaches the backup.
func (g *Guard) noteStepLocked() {
	g.steps++
	base.Signal(g.wake)
}

func (g *Guard) noteUncountedLocked(downtime int64) {
	if downtime > 0 {
		g.uncounted.size, g.uncounted.steady = downtime, g.steady
	}
}

// duration converts milliseconds for a message.
func duration(ms int64) time.Duration {
	return time.UnixMilli(ms).Sub(time.UnixMilli(0)).Round(time.Second) // Sub saturates
}

func near(a, b int64) bool { return abs(a-b) <= tolerance }

func abs(d int64) int64 { return max(d, -d) }
