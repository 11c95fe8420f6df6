package clockguard

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

const (
	// UnsetBefore is the start of 1990. A clock that shows an earlier time has not been set.
	UnsetBefore = 631_152_000_000
	// longDowntime is the downtime that ends a stretch without being a step.
	longDowntime = 7 * 24 * grace
	// setbackUnknown is more than any clock can be behind.
	setbackUnknown = 1 << 50

	stretchesMax = 64
)

// history implements rule 2. It divides the timestamps that a Log has produced into stretches, and knows for each
// stretch how to translate its timestamps to the present clock. It is stored, and sent to other nodes, as JSON.
// Its slices are replaced and never modified, so a history can be copied.
//
// For example, the clock shows 10:00 at the start, and steps from 11:00 to 15:00. That ends the stretch up to 11:00,
// with By = 4h. A record of 10:30 now counts as written at 14:30, so it is still half an hour old.
type history struct {
	Wall   int64 `json:"wall"`             // the last reading: of the clock, or of the cluster's time
	Closed bool  `json:"closed,omitempty"` // the Log was closed after that reading
	New    bool  `json:"new,omitempty"`    // of a cluster node that has not heard from another yet

	// The current stretch has the timestamps from From to the later of Wall and To, and includes Down of downtime.
	From int64 `json:"from,omitempty"`
	To   int64 `json:"to,omitempty"`
	Down int64 `json:"down,omitempty"`

	Stretches []stretch `json:"stretches,omitempty"` // the earlier ones, oldest first
	Steps     int       `json:"steps,omitempty"`     // how many steps the history has seen
	// Setback is how far the clock may be behind: the sum of its jumps back, until it has made up for all of them.
	Setback int64 `json:"setback,omitempty"`
	// Inherited has the corrections that release 0.5.0 stored. Steps do not change them.
	Inherited Corrections `json:"inherited,omitempty"`
}

// stretch is a range of timestamps without a step. By is the sum of the steps since, and End is the time of the
// stretch's end plus those steps.
type stretch struct {
	Correction
	Down int64 `json:"down,omitempty"` // the downtime in the stretch or just before it
	// Undone marks a jump ahead that was undone within Grace. No later downtime counts as a return to that clock.
	Undone bool `json:"undone,omitempty"`
}

// corrections translates the timestamps of earlier stretches. now is the present time.
func (h *history) corrections(now int64) Corrections {
	if len(h.Stretches) == 0 {
		return h.Inherited
	}
	all := h.translations()
	// A timestamp does not tell who produced it. One that is not in the future may come from the present clock or
	// from a client, so it never counts as older than it says.
	plausible := now + grace
	for _, c := range all {
		if c.From <= now+grace {
			plausible = max(plausible, c.To)
		}
	}
	out := slices.Clone(h.Inherited)
	for _, c := range all {
		switch {
		case c.From > now+grace && c.To > plausible:
			// The clock was a year ahead during this stretch. Without a correction, its rows would stay for a year.
			c.From = max(c.From, plausible+1)
			out = append(out, c)
		case c.By > tolerance && c.From <= c.End:
			out = append(out, c.onlyLater())
		}
	}
	return out
}

// translations returns a Correction for each earlier stretch, oldest first.
func (h *history) translations() Corrections {
	all := make(Corrections, len(h.Stretches))
	var canceled int64 // the downtime in later stretches that steps back have canceled
	for i, s := range slices.Backward(h.Stretches) {
		s.End += canceled
		// The machine boots a year ahead, which looks like downtime, and its clock then steps back by a year. The step
		// has canceled the downtime. If both counted, the data from before the boot would be a year too old.
		if back := -(s.By + canceled); back > 0 {
			canceled += min(back, s.Down)
		}
		s.By += canceled
		s.From = max(s.From, 0) // Kafka's null timestamp, -1, comes from no clock
		all[i] = s.Correction
	}
	return all
}

// run accounts for monotonic time.
func (h *history) run(d int64) { h.Wall += d }

// reopen prepares a stored history for the first reading of a new run.
func (h *history) reopen() {
	h.Closed = true
	h.To = max(h.To, h.Wall+grace) // after a crash or a restore, there are timestamps from after the last Save
}

// observe accounts for a reading. unseen is the time since the previous one, in which a step may have happened.
// It returns how much of a downtime it did not count.
func (h *history) observe(wall, unseen int64) (uncounted int64) {
	downtime := h.Closed
	h.Closed = false
	return h.move(wall, unseen, downtime)
}

// move is observe for a caller that knows whether the Log was down since the previous reading.
func (h *history) move(wall, unseen int64, downtime bool) (uncounted int64) {
	d, from := wall-h.Wall, wall-unseen-tolerance
	switch {
	case d > tolerance:
		uncounted = h.ahead(d, from, downtime)
	case d < -tolerance:
		h.Setback = min(h.Setback-d, setbackUnknown)
		if downtime {
			// The clock shows a day less than at the shutdown. If the machine was off for a month, it is 31 days behind.
			h.Setback = setbackUnknown
		}
		// The clock is set ahead by ten days, and back a minute later. A month of downtime next year must count in full.
		n := len(h.Stretches)
		undone := n > 0 && h.From > h.Stretches[n-1].To && h.Wall-h.From < grace
		h.endStretch(d, from)
		h.Stretches[n].Undone = undone
	default:
		h.Wall = wall
		return 0
	}
	h.Wall = wall
	if _, behind := h.smallestCatchUp(); !behind {
		h.Setback = 0
	}
	h.shorten()
	return uncounted
}

// ahead accounts for a jump ahead by d. from is the lowest timestamp after it.
func (h *history) ahead(d, from int64, downtime bool) (uncounted int64) {
	firstBehind, repaired := h.catchesUp(d)
	firstSet := h.Wall < UnsetBefore && h.Wall+d >= UnsetBefore
	var step int64 // the part of d that adds nothing to any age
	switch {
	case !downtime, firstSet:
		step = d
	case repaired:
		// The clock fell behind by 20 days, and has made up for them while the Log was closed. It was probably
		// corrected. As downtime, the jump would add 20 days to the age of the data that was written meanwhile.
		step = min(d, h.Setback)
	}
	// Long downtime may be a clock that is far ahead. Its timestamps get their own stretch, so that they can still
	// expire if the clock is set back.
	if step > 0 || d > longDowntime {
		h.endStretch(step, from)
	}
	if repaired {
		// The clock may have been corrected in parts, so the earlier downtime since it fell behind is in doubt too.
		h.discountDowntime(firstBehind)
	}
	h.Down += d - step
	if downtime {
		return step
	}
	return 0
}

// formerClocks yields the index of each earlier stretch, newest first, and how far its clock would now be ahead of the
// present one, had it never stepped. It yields each stretch with and without its downtime, because either may be right.
func (h *history) formerClocks() iter.Seq2[int, int64] {
	return func(yield func(int, int64) bool) {
		down := h.Down
		for i, s := range slices.Backward(h.Stretches) {
			ahead := -(s.By + down)
			down += s.Down
			if s.Undone {
				continue
			}
			if !yield(i, ahead) || !yield(i, ahead-s.Down) {
				return
			}
		}
	}
}

// catchesUp reports whether a jump ahead by d reaches one of the formerClocks, and the index of the first stretch that
// was behind that clock.
//
// For example, the clock steps back from 21 March to 1 March. A jump to 22 March then catches up, and was probably a repair.
// A night of downtime does not catch up, and counts in full. If it did not, a daily program would delete nothing for a
// year after its clock was once a year ahead.
func (h *history) catchesUp(d int64) (firstBehind int, ok bool) {
	var highest int64
	for _, ahead := range h.formerClocks() {
		if ahead <= d+tolerance {
			highest = max(highest, ahead)
		}
	}
	if highest <= tolerance || h.Setback == 0 {
		return 0, false
	}
	for i, ahead := range h.formerClocks() {
		if ahead >= highest-tolerance {
			return i + 1, true
		}
	}
	return 0, false
}

// smallestCatchUp returns the smallest jump that would reach one of the formerClocks, if any is ahead.
func (h *history) smallestCatchUp() (nearest int64, ok bool) {
	nearest = math.MaxInt64
	for _, ahead := range h.formerClocks() {
		if ahead > tolerance {
			nearest, ok = min(nearest, ahead), true
		}
	}
	return nearest, ok
}

// endStretch ends the current stretch with a step, which may be 0, and begins the next at from.
func (h *history) endStretch(step, from int64) {
	ended := stretch{Correction: Correction{From: h.From, To: max(h.Wall, h.To), End: h.Wall}, Down: h.Down}
	all := append(slices.Clone(h.Stretches), ended)
	for i := range all {
		all[i].By += step
		all[i].End += step
	}
	h.Stretches = all
	h.From, h.To, h.Down = from, from, 0
	if step != 0 {
		h.Steps++
	}
}

// discountDowntime turns up to Setback of the downtime in each stretch, starting at an index, into a step.
func (h *history) discountDowntime(first int) {
	all := slices.Clone(h.Stretches)
	var step int64
	for i := len(all) - 1; i >= 0; i-- {
		s := &all[i]
		s.End += step
		if i >= first {
			doubted := min(s.Down, h.Setback)
			s.Down -= doubted
			step += doubted
		}
		s.By += step
	}
	h.Stretches = all
}

// include adds the timestamps of another clock, such as that of an outvoted node, or extends their stretch.
func (h *history) include(c Correction) {
	all := slices.Clone(h.Stretches)
	if i := slices.IndexFunc(all, func(s stretch) bool { return s.continues(c) }); i >= 0 {
		all[i].Correction = all[i].merge(c)
	} else {
		all = append(all, stretch{Correction: c})
	}
	h.Stretches = all
	h.shorten()
}

// shorten merges stretches until stretchesMax are left. The data of both then counts as no older than that of either.
func (h *history) shorten() {
	for len(h.Stretches) > stretchesMax {
		older, newer := h.cheapestPair()
		all := slices.Clone(h.Stretches)
		all[newer] = stretch{Correction: all[newer].merge(all[older].Correction), Down: all[newer].Down + all[older].Down}
		h.Stretches = slices.Delete(all, older, older+1)
	}
}

// cheapestPair returns the indexes of the two stretches whose data loses the smallest share of its age in a merge.
// Merging the oldest two would let no data grow older than stretchesMax steps, on a machine that steps at each boot.
func (h *history) cheapestPair() (older, newer int) {
	// Only neighbors by timestamp qualify. A stretch of 1970 and one of today would also cover all data between them.
	order := make([]int, len(h.Stretches))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(h.Stretches[i].From, h.Stretches[j].From) })
	lowest := math.Inf(1)
	for k := range len(order) - 1 {
		i, j := order[k], order[k+1]
		a, b := h.Stretches[i], h.Stretches[j]
		begin, end := min(a.From+a.By, b.From+b.By), max(a.End, b.End)
		if share := float64(end-begin) / float64(max(h.Wall-end, 1)); share < lowest {
			lowest, older, newer = share, min(i, j), max(i, j)
		}
	}
	return older, newer
}
