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
	Setbacks    []setback   `json:"setbacks,omitempty"`    // oldest first; correcting one ends the later ones too
	Corrections Corrections `json:"corrections,omitempty"` // replaced, never modified
	Ahead       Corrections `json:"ahead,omitempty"`       // of clocks that were ahead, until their timestamps are reached
	Tie         *Correction `json:"tie,omitempty"`         // see Vote.Tie; replaced, never modified
	// Uncorrected has the timestamps that the next step ahead corrects. A machine without a hardware clock resumes from
	// the time of its shutdown, so it covers consecutive runs with less than Grace of downtime.
	Uncorrected span `json:"uncorrected,omitzero"`

	unseen int64 // the monotonic time before the last reading, in which a step may have happened
}

// span is a range of timestamps. The zero value is empty.
type span struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

func (s span) empty() bool { return s == span{} }

func (s *span) include(from, to int64) {
	if !s.empty() {
		from, to = min(from, s.From), max(to, s.To)
	}
	*s = span{from, to}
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

// widen extends s to the readings of a later step back.
func (s *setback) widen(later setback) {
	s.From, s.Low = min(s.From, later.From), min(s.Low, later.Low)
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
	for i, s := range slices.Backward(t.Setbacks) {
		if accepted(s) {
			t.removeSetbacks(i, i+1)
		}
	}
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

// removeSetbacks removes t.Setbacks[i:j]. The one before takes over their readings, because the clock may still be behind.
func (t *timeline) removeSetbacks(i, j int) {
	for k := i; i > 0 && k < j; k++ {
		t.Setbacks[i-1].widen(t.Setbacks[k])
	}
	t.Setbacks = slices.Delete(t.Setbacks, i, j)
}

// correct adds a correction for each setback. A common one would also renew the data between them.
func (t *timeline) correct(setbacks []setback) {
	for _, s := range setbacks {
		t.Corrections = t.Corrections.with(s.correction(t.Wall))
	}
}

// correctRuns applies a step ahead by d to t.Uncorrected.
func (t *timeline) correctRuns(d int64) {
	if u := t.Uncorrected; !u.empty() && u.From <= t.Wall-d {
		t.Corrections = t.Corrections.withWider(Correction{From: u.From, To: min(max(u.To, t.Wall-d), t.Wall), By: d, End: t.Wall})
	}
	t.Uncorrected = span{}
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
	unsaved := t.Wall + grace // after a crash or a restore, there are timestamps from after the last Save
	for i, s := range t.Setbacks {
		t.Setbacks[i].To = max(s.To, unsaved)
	}
	switch {
	case wall < UnsetBefore && t.mayBeBehind(): // a clock that was behind has lost its saved time
	case abs(wall-t.Wall) >= grace:
		t.Uncorrected = span{}
	case !t.Uncorrected.empty() || !t.mayBeBehind():
		t.Uncorrected.include(wall-tolerance, unsaved)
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
		if i == 0 && slices.ContainsFunc(t.Corrections, func(c Correction) bool { return c.End >= t.Wall+grace }) {
			t.retractCorrections(s.From) // the setback has undone a wrong step ahead
		}
		t.correct(t.Setbacks[i:])
		t.removeSetbacks(i, len(t.Setbacks))
		if by := min(d, t.Wall-s.Reached); step && by > tolerance {
			t.correctRuns(by)
		}
		t.Gaps, d = nil, t.Wall-s.Reached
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
		t.correct(t.Setbacks[i:])
		for ; i < len(t.Setbacks); i++ {
			t.Setbacks[i].Steps++
		}
	}
	if step {
		t.correctRuns(d)
	} else if d >= grace {
		t.Uncorrected = span{}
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
		t.Setbacks[i].Size = 0
	}
	switch {
	case t.Wall < max(confirmed-tolerance, UnsetBefore):
		s := setback{From: from, To: t.Wall, Origin: confirmed - t.unseen - tolerance, Low: t.Wall, Reached: confirmed, Gaps: canceled}
		if step && !t.mayBeBehind() {
			s.Size = d
		}
		t.addSetback(s)
	case t.mayBeBehind():
		t.Setbacks[len(t.Setbacks)-1].widen(setback{From: from, Low: t.Wall})
	default: // the gaps were wrong
		if i := slices.IndexFunc(canceled, func(g gap) bool { return g.From > t.Wall+grace }); i >= 0 {
			t.Ahead = t.Ahead.withAhead(Correction{From: canceled[i].From, To: t.Wall + d + tolerance, End: t.Wall})
		}
		if d >= grace { // a saved time can be a little older than a true correction
			t.retractCorrections(t.Wall)
		}
		return
	}
	// The clock may have repeated the timestamps of an earlier error, and the true time of that is unknown.
	t.Ahead = slices.DeleteFunc(slices.Clone(t.Ahead), func(c Correction) bool {
		return c.By == 0 && slices.ContainsFunc(canceled, func(g gap) bool { return g.From <= c.To && c.From <= g.From+grace })
	})
}

// retractCorrections limits the corrections that end in the future. If the reading low is back where the clock was before
// one, a power loss may have undone a true correction, so the next step ahead repeats it.
func (t *timeline) retractCorrections(low int64) {
	for _, c := range t.Corrections {
		if t.Wall < c.End && low < c.To+grace {
			t.Uncorrected.include(c.From, c.To)
		}
	}
	t.Corrections = t.Corrections.endedBy(t.Wall)
}

// addSetback replaces the newest setback at the limit.
func (t *timeline) addSetback(s setback) {
	t.removeSetbacks(min(len(t.Setbacks), setbacksMax-1), len(t.Setbacks))
	t.Setbacks = append(t.Setbacks, s)
}

// suspect declares that the clock has been behind since it showed from, unless a setback covers its correction.
func (t *timeline) suspect(from int64) {
	if !t.mayBeBehind() || t.Wall >= UnsetBefore && !slices.ContainsFunc(t.Setbacks, setback.hasStepsLeft) {
		t.addSetback(setback{From: from, To: t.Wall, Low: t.Wall, Reached: t.Wall - t.lag(false), Gaps: slices.Clone(t.Gaps)})
	}
}
