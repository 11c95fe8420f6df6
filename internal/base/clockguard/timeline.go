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
	// UnsetBefore is the start of 1990. A clock that shows an earlier time has not been set.
	UnsetBefore = 631_152_000_000

	gapsMax        = 64
	correctionsMax = 64
)

// timeline derives the confirmed time from the movements of one wall clock. It is stored as JSON.
type timeline struct {
	Wall        int64       `json:"wall"`           // the last reading
	Gaps        []gap       `json:"gaps,omitempty"` // oldest first
	Setback     *setback    `json:"setback,omitempty"`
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
	// Low and Reached are the lowest reading and the confirmed time before it. Both advance with monotonic time.
	Low     int64 `json:"low"`
	Reached int64 `json:"reached"`
	// Size is the error of the clock, or 0 if downtime hides a part of it.
	Size int64 `json:"size,omitempty"`
	Age  int64 `json:"age"`
	// Gaps are those that the setback has canceled. They continue if the clock returns, or a machine that boots with a
	// wrong clock and never runs for an hour would confirm nothing.
	Gaps []gap `json:"gaps,omitempty"`
}

// origin returns the confirmed time shortly before the clock stepped back.
func (s *setback) origin() int64 { return s.From + s.Reached - s.Low }

func (t *timeline) settled() bool { return len(t.Gaps) == 0 && t.Setback == nil && t.Tie == nil }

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
	if s := t.Setback; s != nil {
		s.To, s.Low, s.Reached, s.Age = max(s.To, t.Wall), s.Low+d, s.Reached+d, s.Age+d
		if s.Age >= setbackAgeMax && t.Wall >= UnsetBefore {
			t.dropSetback()
		}
	}
}

// dropSetback accepts the time to which the clock has stepped back.
func (t *timeline) dropSetback() { t.Setback, t.Corrections = nil, t.Corrections.endedBy(t.Wall) }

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
	if s := t.Setback; s != nil { // after a crash or a restore, there are timestamps from after the last Save
		s.To = max(s.To, t.Wall+grace)
	}
	t.move(wall, false)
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
	if s := t.Setback; s != nil && t.Wall >= max(s.Reached-tolerance, UnsetBefore) {
		by := t.Wall - s.Low
		if s.Size > 0 {
			by = min(by, s.Size)
		}
		t.Corrections = t.Corrections.with(Correction{From: s.From, To: s.To, By: by, End: t.Wall})
		t.Setback, t.Gaps = nil, nil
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
	if n := len(t.Gaps); n >= gapsMax { // the older gaps keep their age, so the confirmed time still advances
		d, step, t.Gaps = d+t.Gaps[n-1].Size, step || t.Gaps[n-1].Step, t.Gaps[:n-1]
	}
	t.Gaps = append(t.Gaps, gap{From: t.Wall - t.unseen - tolerance, Size: d, Step: step})
}

func (t *timeline) back(d, confirmed int64, step bool) {
	canceled := slices.Clone(t.Gaps)
	for left := d; left > 0 && len(t.Gaps) > 0; {
		g := &t.Gaps[len(t.Gaps)-1]
		if g.Size, left = g.Size-left, left-g.Size; g.Size <= tolerance {
			t.Gaps = t.Gaps[:len(t.Gaps)-1]
		}
	}
	from := t.Wall - t.unseen - tolerance
	switch s := t.Setback; {
	case s != nil:
		s.From, s.Low, s.Size = min(s.From, from), min(s.Low, t.Wall), 0
	case t.Wall >= max(confirmed-tolerance, UnsetBefore): // the gaps were wrong
		if i := slices.IndexFunc(canceled, func(g gap) bool { return g.From > t.Wall+grace }); i >= 0 {
			t.Ahead = t.Ahead.withAhead(Correction{From: canceled[i].From, To: t.Wall + d + tolerance, End: t.Wall})
		}
		t.Corrections = t.Corrections.endedBy(t.Wall)
	default:
		t.Setback = &setback{From: from, To: t.Wall, Low: t.Wall, Reached: confirmed, Gaps: canceled}
		if step {
			t.Setback.Size = d
		}
	}
}

// suspect declares that the clock has been behind since it showed from.
func (t *timeline) suspect(from int64) {
	if t.Setback == nil {
		t.Setback = &setback{From: from, To: t.Wall, Low: t.Wall, Reached: t.Wall - t.lag(false), Gaps: slices.Clone(t.Gaps)}
	}
}
