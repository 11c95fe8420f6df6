package clockguard

import (
	"cmp"
	"math"
	"slices"
)

// Correction says that the timestamps in [From, To] may come from a clock that was up to By behind, until the true
// time End. For a clock that was ahead, End is below From, and By is not positive. All are milliseconds.
type Correction struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	By   int64 `json:"by"`
	End  int64 `json:"end"`
}

// Corrections is an immutable list, oldest first.
type Corrections []Correction

// Latest returns the latest true time at which the clock may have shown a timestamp. Ages count from that time.
func (cs Corrections) Latest(ms int64) int64 {
	latest := int64(math.MinInt64)
	for _, c := range cs {
		if c.covers(ms) {
			latest = max(latest, min(ms+c.By, c.End))
		}
	}
	if latest == math.MinInt64 {
		return ms
	}
	return latest
}

// with adds c, unless it is covered already. At the limit, it merges the closest two of the three oldest
// corrections, because the result also covers the timestamps between them.
func (cs Corrections) with(c Correction) Corrections {
	covered := func(o Correction) bool { return o.merge(c) == o && (near(o.End, c.End) || !o.shrinksWithEnd()) }
	if slices.ContainsFunc(cs, covered) {
		return cs
	}
	out := append(slices.Clone(cs), c)
	slices.SortStableFunc(out, func(a, b Correction) int { return cmp.Compare(a.End, b.End) })
	if len(out) > correctionsMax {
		distance := func(p [2]int) int64 { return max(out[p[0]].From-out[p[1]].To, out[p[1]].From-out[p[0]].To, 0) }
		p := slices.MinFunc([][2]int{{0, 1}, {0, 2}, {1, 2}}, func(a, b [2]int) int { return cmp.Compare(distance(a), distance(b)) })
		out[p[1]] = out[p[0]].merge(out[p[1]])
		out = slices.Delete(out, p[0], p[0]+1)
	}
	return out
}

// withWider is like with, but c absorbs the similar corrections of the same step, so that a boot uses one entry.
func (cs Corrections) withWider(c Correction) Corrections {
	var others Corrections
	wider := c
	for _, o := range cs {
		if o.End == c.End && abs(o.By-c.By) < grace && c.covers(o.To) {
			wider = wider.merge(o)
		} else {
			others = append(others, o)
		}
	}
	return others.with(wider)
}

// withAhead adds the correction of a clock that was ahead, or extends the one that it continues. At the limit, it
// drops the oldest.
func (cs Corrections) withAhead(c Correction) Corrections {
	out := slices.Clone(cs)
	for i, o := range out {
		if c.continues(o) {
			out[i] = o.merge(c)
			return out
		}
	}
	return append(out[max(0, len(out)+1-correctionsMax):], c)
}

func (c Correction) covers(ms int64) bool { return c.From <= ms && ms <= c.To }

// shrinksWithEnd reports whether By was derived from End, and is therefore too large if End is.
func (c Correction) shrinksWithEnd() bool {
	margin := c.To + c.By - c.End // To can include unsaved time, and a short step back
	return -tolerance <= margin && margin <= 2*grace
}

// continues reports whether two corrections overlap, and are for the same error.
func (c Correction) continues(o Correction) bool {
	return near(o.By, c.By) && o.From <= c.To && c.From <= o.To
}

func (c Correction) merge(o Correction) Correction {
	return Correction{From: min(c.From, o.From), To: max(c.To, o.To), By: max(c.By, o.By), End: max(c.End, o.End)}
}

// beyond returns the corrections whose timestamps are so far after now that no correct clock produces them.
func (cs Corrections) beyond(now int64) Corrections {
	reached := func(c Correction) bool { return c.From <= now+grace }
	if !slices.ContainsFunc(cs, reached) {
		return cs
	}
	return slices.DeleteFunc(slices.Clone(cs), reached)
}

// endedBy limits each End to now, so that a step ahead that was mistaken for a correction does not keep data.
func (cs Corrections) endedBy(now int64) Corrections {
	out := slices.Clone(cs)
	for i, c := range out {
		out[i].End = min(c.End, max(now, c.To))
		if c.shrinksWithEnd() {
			out[i].By -= c.End - out[i].End
		}
	}
	return out
}
