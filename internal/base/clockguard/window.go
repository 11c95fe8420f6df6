package clockguard

import (
	"slices"
	"time"
)

const (
	// Grace is how long the wall clock must keep a jump ahead until it is confirmed.
	Grace = time.Hour
	// Tolerance is the largest step, downtime or difference between nodes that needs no confirmation.
	Tolerance = time.Minute
)

// All times and durations of a window and of a history are milliseconds.
const (
	grace     = int64(Grace / time.Millisecond)
	tolerance = int64(Tolerance / time.Millisecond)
	// graceDiskFull replaces grace for a step while the disk is full. Downtime then has none.
	graceDiskFull = grace / 4
	// downtimeCreditMax is how much of one downtime counts toward the grace of earlier gaps. Short runs thus confirm
	// a time once three of them, over at least an hour, have reached it.
	downtimeCreditMax = grace / 2

	gapsMax = 64
)

// window implements rule 1. It has the last hour's jumps of this machine's clock, and the confirmed time is Wall minus
// the gaps. It is stored as JSON.
type window struct {
	Wall int64 `json:"wall"`           // the last reading
	Gaps []gap `json:"gaps,omitempty"` // oldest first
	Dip  dip   `json:"dip,omitzero"`
}

// gap is a jump ahead that is neither confirmed nor undone.
type gap struct {
	Size int64 `json:"size"`
	Age  int64 `json:"age"`
	Step bool  `json:"step,omitempty"` // not known to be downtime
}

// dip is a jump back to below the confirmed time. The zero value means that there was none.
type dip struct {
	Depth int64 `json:"depth"` // how far the confirmed time fell
	Age   int64 `json:"age"`
	Gaps  []gap `json:"gaps,omitempty"` // those that the jump has undone
}

// settled reports whether the last hour had no jump that still matters.
func (w *window) settled() bool { return len(w.Gaps) == 0 && w.Dip.Depth == 0 }

// lag returns how far the confirmed time is behind Wall.
func (w *window) lag() int64 { return w.sum(func(gap) bool { return true }) }

// lagSteps returns the part of lag that is due to steps.
func (w *window) lagSteps() int64 { return w.sum(func(g gap) bool { return g.Step }) }

// lagDiskFull replaces lag while the disk is full.
func (w *window) lagDiskFull() int64 {
	return w.sum(func(g gap) bool { return g.Step && g.Age < graceDiskFull })
}

func (w *window) sum(counts func(gap) bool) (size int64) {
	for _, g := range w.Gaps {
		if counts(g) {
			size += g.Size
		}
	}
	return size
}

// shortfall returns how far Wall is below the time that was confirmed before the dip.
func (w *window) shortfall() int64 { return max(w.Dip.Depth-w.lag(), 0) }

// run accounts for monotonic time.
func (w *window) run(d int64) {
	w.Wall += d
	w.age(d)
}

func (w *window) age(d int64) {
	d = max(d, 0)
	for i := range w.Gaps {
		w.Gaps[i].Age += d
	}
	w.Gaps = slices.DeleteFunc(w.Gaps, func(g gap) bool { return g.Age >= grace })
	w.Dip.Age += d
	if w.Dip.Depth == 0 || w.Dip.Age >= grace {
		w.Dip = dip{}
	}
}

// resume accounts for the first reading after the Log was closed.
func (w *window) resume(wall int64) {
	w.age(min(wall-w.Wall, downtimeCreditMax))
	w.move(wall, false)
}

// move accounts for a reading that monotonic time does not explain.
func (w *window) move(wall int64, step bool) {
	d := wall - w.Wall
	w.Wall = wall
	switch {
	case d > tolerance:
		w.ahead(d, step)
	case d < -tolerance:
		w.back(-d)
	}
}

func (w *window) ahead(d int64, step bool) {
	endsDip := w.Dip.Depth > 0 && d >= w.shortfall()-tolerance
	if endsDip {
		// A machine boots in 1970, gets the time from a server, and runs for ten minutes a day. Every hour of its
		// running has a reading of 1970, so nothing would ever be confirmed. The readings of the dip are therefore
		// forgotten, and the gaps from before it continue.
		d += w.lag() - w.Dip.Depth
		w.Gaps = nil
		for _, g := range w.Dip.Gaps {
			if g.Size <= d+tolerance {
				w.Gaps = append(w.Gaps, g)
				d -= g.Size
			}
		}
		w.Dip = dip{}
	}
	if d <= tolerance {
		return
	}
	if len(w.Gaps) >= gapsMax {
		// A laptop wakes for a few seconds at a time. Only the newest gap starts again, so the older ones are
		// still confirmed in time.
		newest := w.Gaps[len(w.Gaps)-1]
		w.Gaps = w.Gaps[:len(w.Gaps)-1]
		d += newest.Size
		step = step || newest.Step
	}
	w.Gaps = append(w.Gaps, gap{Size: d, Step: step})
}

func (w *window) back(d int64) {
	if depth := d - w.lag(); depth > tolerance {
		if w.Dip.Depth == 0 {
			w.Dip.Gaps = w.Gaps
		}
		w.Dip.Depth += depth
		w.Dip.Age = 0
		w.Gaps = nil
		return
	}
	// The clock was set ahead by mistake, and is now set back. If it jumps ahead again, a new hour begins.
	for d > 0 && len(w.Gaps) > 0 {
		newest := &w.Gaps[len(w.Gaps)-1]
		undone := min(d, newest.Size)
		d -= undone
		newest.Size -= undone
		if newest.Size <= tolerance {
			w.Gaps = w.Gaps[:len(w.Gaps)-1]
		}
	}
}
