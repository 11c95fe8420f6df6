package clockguard

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

const (
	// Setting is the store setting that holds the state. Earlier releases ignore it.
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
	timeline
	Swept int64 `json:"swept"`
	// Steady is the monotonic time of a manual clock.
	Steady *int64 `json:"steady,omitempty"`
}

func decode(value []byte) (s stored, ok bool) {
	const limit = 1 << 53 // sums cannot overflow
	valid := func(gaps []gap) bool {
		return len(gaps) <= gapsMax && !slices.ContainsFunc(gaps, func(g gap) bool { return g.Size < 0 || g.Size > limit })
	}
	inRange := func(ms int64) bool { return -limit < ms && ms < limit }
	invalid := func(s setback) bool { return !inRange(s.Reached) || !valid(s.Gaps) }
	ok = json.Unmarshal(value, &s) == nil && inRange(s.Wall) && valid(s.Gaps) && max(len(s.Corrections), len(s.Ahead)) <= correctionsMax &&
		len(s.Setbacks) <= setbacksMax && !slices.ContainsFunc(s.Setbacks, invalid) && (s.Steady == nil || inRange(*s.Steady))
	return s, ok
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
	wall := g.line.Wall
	switch old, ok := decode(value); {
	case ok:
		g.line, g.swept = old.timeline, old.Swept
		if g.source.manual && old.Steady != nil {
			advanced := max(0, g.steady-*old.Steady)
			g.line.run(advanced)
			g.swept += advanced // tests expect passes only when a timer fires
		}
		g.line.resume(wall)
	case found || !s.Created():
		g.line.Gaps, g.swept = []gap{{Size: max(wall, 0)}}, 0
	}
	if wall < UnsetBefore {
		g.line.suspect(wall)
	}
	if lag := g.line.lag(false); lag > grace {
		var confirmed any = "never" // as in a directory of a release without the guard
		if wall-lag >= UnsetBefore {
			confirmed = time.UnixMilli(wall - lag).UTC()
		}
		g.logger.Info("deletion by age is deferred until the clock is confirmed", "confirmed", confirmed, "grace", Grace)
	}
	if s, ok := g.line.recentSetback(); ok && s.Reached-wall > tolerance {
		g.logger.Warn("wall clock stepped", "by", duration(wall-s.Reached))
	}
	return nil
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
	s := stored{timeline: g.line, Swept: g.swept}
	if g.source.manual {
		s.Steady = &g.steady
	}
	value, err := json.Marshal(s)
	g.saved.steady, g.saved.settled = g.steady, g.line.settled()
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
	return since >= grace || since >= checkInterval.Milliseconds() && !(g.saved.settled && g.line.settled())
}

// Run watches the clock until ctx ends. It saves the state after a step, when it is outdated, and before it returns.
func (g *Guard) Run(ctx context.Context) {
	defer g.Save()
	retry := pollRetryMin
	for {
		wait := checkInterval
		if a := g.agreed.Load(); a != nil && a.partial {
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
