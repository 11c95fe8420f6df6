package clockguard

import (
	"slices"
	"time"
)

const (
	// Grace is how long the wall clock must keep a step, or the time after downtime, until it is confirmed.
	Grace = time.Hour
	// Tolerance is the largest step, downtime or difference between nodes that needs no confirmation.
	Tolerance = time.Minute
)

// All times and durations of a timeline are milliseconds.
const (
	grace     = int64(Grace / time.Millisecond)
	tolerance = int64(Tolerance / time.Millisecond)
	// graceDiskFull replaces grace for a step while the disk is full. Downtime then has none.
	graceDiskFull = grace / 4
	// downtimeCreditMax is how much of one downtime counts toward the grace of earlier gaps. Short runs thus confirm
	// a time once three of them, over at least an hour, have reached it.
	downtimeCreditMax = grace / 2
	// setbackAgeMax is the running time after which a clock that stepped back is assumed to be right.
	setbackAgeMax = 7 * 24 * grace
	// setbackStepsMax is how many steps ahead may correct a setback without ending it. Each renews the setback's data,
	// so a machine that steps at every boot or sleep would otherwise delete nothing.
	setbackStepsMax = 7
	// UnsetBefore is the start of 1990. A clock that shows an earlier time has not been set.
	UnsetBefore = 631_152_000_000

	gapsMax        = 64
	setbacksMax    = 16
	correctionsMax = 64
)

// timeline derives the confirmed time from the movements of one wall clock. It is stored as JSON.
type timeline struct {
	Wall        int64       `json:"wall"`                  // the last reading
	Gaps        []gap       `json:"gaps,omitempty"`        // oldest first
	Setbacks    []setback   `json:"setbacks,omitempty"`    // oldest first; each includes the later ones
	Corrections Corrections `json:"corrections,omitempty"` // replaced, never modified
	Ahead       Corrections `json:"ahead,omitempty"`       // of clocks that were ahead, until their timestamps are reached
	Tie         *Correction `json:"tie,omitempty"`         // see Vote.Tie; replaced, never modified

	unseen int64 // the monotonic time before the last reading, in which a step may have happened
}

// gap is an advance of the wall clock that monotonic time did not measure.
type gap struct {
	From int64 `json:"from"` // the earliest timestamp after it
	Size int64 `json:"size"`
	Age  int64 `json:"age"`
	Step bool  `json:"step,omitempty"` // not known to be downtime or sleep
}

// setback is a period in which the wall clock is below a time that was already confirmed.
type setback struct {
	From int64 `json:"from"` // the lowest reading
	To   int64 `json:"to"`   // the highest reading
	// Origin is the confirmed time shortly before the clock stepped back.
	Origin int64 `json:"origin,omitempty"`
	// Low and Reached are the lowest reading and the confirmed time before it. Both advance with monotonic time.
	Low     int64 `json:"low"`
	Reached int64 `json:"reached"`
	// Size is the error of the clock, or 0 if downtime or another setback may hide a part of it.
	Size int64 `json:"size,omitempty"`
	Age  int64 `json:"age"`
	// Steps counts the steps ahead that have not ended the setback.
	Steps int `json:"steps,omitempty"`
	// Gaps are those that the setback has canceled. They continue if the clock returns, or a machine that boots with a
	// wrong clock and never runs for an hour would confirm nothing.
	Gaps []gap `json:"gaps,omitempty"`
}

// correction returns the correction that applies if wall is the true time.
func (s setback) correction(wall int64) Correction {
	by := wall - s.Low
	if s.Size > 0 {
		by = min(by, s.Size)
	}
	return Correction{From: s.From, To: min(s.To, wall), By: by, End: wall}
}

func (s setback) hasStepsLeft() bool { return s.Steps < setbackStepsMax }

func (t *timeline) settled() bool { return len(t.Gaps) == 0 && !t.mayBeBehind() && t.Tie == nil }

func (t *timeline) mayBeBehind() bool { return len(t.Setbacks) > 0 }

// recentSetback returns the first setback of the last grace period.
func (t *timeline) recentSetback() (setback, bool) {
	for _, s := range t.Setbacks {
		if s.Age < grace {
			return s, true
		}
	}
	return setback{}, false
}

// lag returns how far the confirmed time is behind the wall clock.
func (t *timeline) lag(diskFull bool) (sum int64) {
	for _, g := range t.Gaps {
		if !diskFull || g.Step && g.Age < graceDiskFull {
			sum += g.Size
		}
	}
	return sum
}

// run accounts for monotonic time.
func (t *timeline) run(d int64) {
	t.Wall, t.unseen = t.Wall+d, max(d, 0)
	t.age(d)
	for i := range t.Setbacks {
		s := &t.Setbacks[i]
		s.To, s.Low, s.Reached, s.Age = max(s.To, t.Wall), s.Low+d, s.Reached+d, s.Age+d
	}
	t.dropSetbacks(func(s setback) bool { return s.Age >= setbackAgeMax && t.Wall >= UnsetBefore })
}

// dropSetbacks accepts the times to which the clock has stepped back in some setbacks.
func (t *timeline) dropSetbacks(accepted func(setback) bool) {
	if !slices.ContainsFunc(t.Setbacks, accepted) {
		return
	}
	t.Setbacks = slices.DeleteFunc(t.Setbacks, accepted)
	latest := t.Wall
	for _, s := range t.Setbacks { // the clock may have been right before any of these
		unstepped := s.Reached
		for _, g := range s.Gaps {
			unstepped += g.Size
		}
		latest = max(latest, unstepped)
	}
	t.Corrections = t.Corrections.endedBy(latest)
}

func (t *timeline) age(d int64) {
	for i := range t.Gaps {
		t.Gaps[i].Age += max(d, 0)
	}
	t.Gaps = slices.DeleteFunc(t.Gaps, func(g gap) bool { return g.Age >= grace })
}

// resume accounts for the first reading after downtime.
func (t *timeline) resume(wall int64) {
	t.age(min(wall-t.Wall, downtimeCreditMax))
	t.unseen = 0
	for i, s := range t.Setbacks { // after a crash or a restore, there are timestamps from after the last Save
		t.Setbacks[i].To = max(s.To, t.Wall+grace)
	}
	t.move(wall, false)
	for i := range t.Setbacks {
		t.Setbacks[i].Size = 0
	}
}

// move accounts for a reading that monotonic time does not explain.
func (t *timeline) move(wall int64, step bool) {
	d, confirmed := wall-t.Wall, t.Wall-t.lag(false)
	t.Wall = wall
	switch {
	case d > tolerance:
		t.forward(d, step)
	case d < -tolerance:
		t.back(-d, confirmed, step)
	}
}

func (t *timeline) forward(d int64, step bool) {
	ended := func(s setback) bool { return t.Wall >= max(s.Reached-tolerance, UnsetBefore) }
	if i := slices.IndexFunc(t.Setbacks, ended); i >= 0 {
		s := t.Setbacks[i]
		t.Corrections = t.Corrections.with(s.correction(t.Wall))
		t.Setbacks, t.Gaps = t.Setbacks[:i], nil
		d = t.Wall - s.Reached
		for _, g := range s.Gaps {
			if g.Size <= d+tolerance {
				t.Gaps, d = append(t.Gaps, g), d-g.Size
			}
		}
		if d <= tolerance {
			return
		}
	}
	// A step that ends no setback is still a correction if the clock was ahead before. Downtime does not count, or each
	// run of a daily program would renew its data.
	if i := slices.IndexFunc(t.Setbacks, setback.hasStepsLeft); step && i >= 0 {
		t.Corrections = t.Corrections.with(t.Setbacks[i].correction(t.Wall))
		for ; i < len(t.Setbacks); i++ {
			t.Setbacks[i].Steps++
		}
	}
	if n := len(t.Gaps); n >= gapsMax { // the older gaps keep their age, so the confirmed time still advances
		d, step, t.Gaps = d+t.Gaps[n-1].Size, step || t.Gaps[n-1].Step, t.Gaps[:n-1]
	}
	t.Gaps = append(t.Gaps, gap{From: t.Wall - t.unseen - tolerance, Size: d, Step: step})
}

func (t *timeline) back(d, confirmed int64, step bool) {
	canceled, from := slices.Clone(t.Gaps), t.Wall-t.unseen-tolerance
	for left := d; left > 0 && len(t.Gaps) > 0; {
		g := &t.Gaps[len(t.Gaps)-1]
		g.From = min(g.From, from)
		if g.Size, left = g.Size-left, left-g.Size; g.Size <= tolerance {
			t.Gaps = t.Gaps[:len(t.Gaps)-1]
		}
	}
	for i := range t.Setbacks {
		s := &t.Setbacks[i]
		s.From, s.Low, s.Size = min(s.From, from), min(s.Low, t.Wall), 0
	}
	switch {
	case t.Wall < max(confirmed-tolerance, UnsetBefore):
		s := setback{From: from, To: t.Wall, Origin: confirmed - t.unseen - tolerance, Low: t.Wall, Reached: confirmed, Gaps: canceled}
		if step && !t.mayBeBehind() {
			s.Size = d
		}
		t.addSetback(s)
	case !t.mayBeBehind(): // the gaps were wrong
		if i := slices.IndexFunc(canceled, func(g gap) bool { return g.From > t.Wall+grace }); i >= 0 {
			t.Ahead = t.Ahead.withAhead(Correction{From: canceled[i].From, To: t.Wall + d + tolerance, End: t.Wall})
		}
		t.Corrections = t.Corrections.endedBy(t.Wall)
		return
	}
	// The clock may have repeated the timestamps of an earlier error, and the true time of that is unknown.
	t.Ahead = slices.DeleteFunc(slices.Clone(t.Ahead), func(c Correction) bool {
		return c.By == 0 && slices.ContainsFunc(canceled, func(g gap) bool { return g.From <= c.To && c.From <= g.From+grace })
	})
}

// addSetback replaces the newest setback at the limit.
func (t *timeline) addSetback(s setback) {
	t.Setbacks = append(t.Setbacks[:min(len(t.Setbacks), setbacksMax-1)], s)
}

// suspect declares that the clock has been behind since it showed from, unless a setback covers its correction.
func (t *timeline) suspect(from int64) {
	if !t.mayBeBehind() || t.Wall >= UnsetBefore && !slices.ContainsFunc(t.Setbacks, setback.hasStepsLeft) {
		t.addSetback(setback{From: from, To: t.Wall, Low: t.Wall, Reached: t.Wall - t.lag(false), Gaps: slices.Clone(t.Gaps)})
	}
}
