package clockguard

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

const (
	// Setting is the store setting that holds the state. Releases before 0.5.0 ignore it.
	Setting = "confirmed-time"
	// checkInterval is the time between background readings of the clock.
	checkInterval = time.Minute
	// pollRetryMin is the first delay after a poll that was not decisive.
	pollRetryMin = 100 * time.Millisecond
)

// Store is the part of *store.Store that a Guard uses.
type Store interface {
	Get(name string) (value []byte, ok bool, err error)
	Set(name string, value []byte) error
	SetUncaptured(name string, value []byte) error
	Created() bool
	Full() bool
}

// stored is the value of Setting.
type stored struct {
	window
	History *history `json:"history,omitempty"` // nil if release 0.5.0 wrote the value
	Swept   int64    `json:"swept"`
	// Steady is the monotonic time of a manual clock.
	Steady *int64 `json:"steady,omitempty"`
	legacyState
}

func decode(value []byte) (s stored, ok bool) {
	if err := json.Unmarshal(value, &s); err != nil {
		return s, false
	}
	if s.History == nil && s.legacyState.valid() {
		s.upgrade()
	}
	validSteady := s.Steady == nil || inRange(*s.Steady)
	return s, validSteady && s.window.valid() && s.History != nil && s.History.valid()
}

// inRange reports whether all values are so small that sums of them cannot overflow.
func inRange(values ...int64) bool {
	const limit = 1 << 53
	return !slices.ContainsFunc(values, func(ms int64) bool { return ms <= -limit || ms >= limit })
}

func (w *window) valid() bool {
	invalid := func(g gap) bool { return g.Size < 0 || !inRange(g.Size) }
	bounded := max(len(w.Gaps), len(w.Dip.Gaps)) <= gapsMax
	return bounded && inRange(w.Wall, w.Dip.Depth) && !slices.ContainsFunc(slices.Concat(w.Gaps, w.Dip.Gaps), invalid)
}

func (h *history) valid() bool {
	invalid := func(s stretch) bool { return !inRange(s.From, s.To, s.By, s.End, s.Down) }
	bounded := len(h.Stretches) <= stretchesMax && len(h.Inherited) <= correctionsMax
	return bounded && inRange(h.Wall, h.From, h.To, h.Down, h.Setback) && !slices.ContainsFunc(h.Stretches, invalid)
}

// Load continues from the state in s, and writes nothing. Existing data without a valid state has no confirmed time
// until Grace has passed. Load must not be called concurrently with other methods.
func (g *Guard) Load(s Store) error {
	value, found, err := s.Get(Setting)
	if err != nil {
		return fmt.Errorf("reading the confirmed time: %w", err)
	}
	g.store = s
	if g.source.trusted {
		return nil
	}
	g.observeLocked()
	wall := g.window.Wall
	old, ok := decode(value)
	switch {
	case ok:
		g.resume(old, wall)
	case found || !s.Created():
		// The state is damaged, or an earlier release wrote the data. Nothing shows that this clock is right.
		g.window.Gaps, g.swept = []gap{{Size: max(wall, 0)}}, 0
	}
	if lag := g.window.lag(); lag > grace {
		var confirmed any = "never"
		if wall-lag >= UnsetBefore {
			confirmed = time.UnixMilli(wall - lag).UTC()
		}
		g.logger.Info("deletion by age is deferred until the clock is confirmed", "confirmed", confirmed, "grace", Grace)
	}
	if back := g.window.shortfall(); back > tolerance {
		g.logger.Warn("wall clock stepped", "by", duration(-back))
	}
	return nil
}

// resume continues from a stored state at the time wall.
func (g *Guard) resume(old stored, wall int64) {
	g.window, g.history, g.swept = old.window, *old.History, old.Swept
	if g.source.manual && old.Steady != nil {
		// A test has advanced its clock while the Log was closed. That time has passed for certain.
		advanced := max(0, g.steady-*old.Steady)
		g.window.run(advanced)
		g.history.run(advanced)
		g.swept += advanced // tests expect passes only when a timer fires
	}
	g.window.resume(wall)
	g.history.reopen()
	g.opened = g.history
	uncounted := g.history.observe(wall, 0)
	g.noteUncountedLocked(uncounted)
}

// Save stores the state. After a step it also reaches the backup, because a restore needs the corrections. A failure
// is only logged: the next Save repeats it, and the store reports its own faults.
func (g *Guard) Save() { g.SaveWith(g.store.SetUncaptured) }

// SaveWith is Save with set in place of Store.SetUncaptured.
func (g *Guard) SaveWith(set func(name string, value []byte) error) {
	g.mu.Lock()
	g.observeLocked()
	steps := g.steps
	if steps != g.saved.steps {
		set = g.store.Set
	}
	s := stored{window: g.window, History: &g.history, Swept: g.swept}
	if g.source.manual {
		s.Steady = &g.steady
	}
	value, err := json.Marshal(s)
	g.saved.steady, g.saved.settled = g.steady, g.window.settled()
	g.mu.Unlock()
	if err == nil {
		err = set(Setting, value)
	}
	if err != nil {
		g.logger.Debug("storing the confirmed time failed", "err", err)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.saved.steps = steps
}

// savedState describes the last Save.
type savedState struct {
	steady  int64
	settled bool
	steps   int // as of the last success
}

// outdatedLocked reports whether the time that has passed needs a Save: a check's worth during a grace period, and
// Grace otherwise.
func (g *Guard) outdatedLocked() bool {
	since := g.steady - g.saved.steady
	if g.saved.settled && g.window.settled() {
		return since >= grace
	}
	return since >= checkInterval.Milliseconds()
}

// Run watches the clock until ctx ends. It saves the state after a step, when it is outdated, and before it returns.
func (g *Guard) Run(ctx context.Context) {
	defer g.Save()
	retry := pollRetryMin
	for {
		wait := checkInterval
		if a := g.agreed.Load(); a != nil && a.partial {
			// The nodes start together, and the others are not up yet. Deletion waits for their votes.
			wait, retry = retry, min(2*retry, checkInterval)
		} else {
			retry = pollRetryMin
		}
		select {
		case <-time.After(wait): // not the Log's clock, whose timers tests count
			g.renew(g.agreed.Load())
		case <-g.wake:
		case <-ctx.Done():
			return
		}
		g.Read()
		g.mu.Lock()
		due := g.steps != g.saved.steps || g.outdatedLocked()
		g.mu.Unlock()
		if due {
			g.Save()
		}
	}
}
