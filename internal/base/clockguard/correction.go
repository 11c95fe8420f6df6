package clockguard

import (
	"math"
	"slices"
)

// correctionsMax is the longest list that release 0.5.0 stores and loads.
const correctionsMax = 64

// Correction says that a timestamp t in [From, To] counts as min(t+By, End). For a clock that was ahead, By is
// negative, and End is below From. All are milliseconds. Its fields are part of the dial protocol.
type Correction struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	By   int64 `json:"by"`
	End  int64 `json:"end"`
}

// Corrections is an immutable list.
type Corrections []Correction

// Latest returns the latest time, by the present clock, at which a timestamp may have been produced. Ages count from
// that time. A clock that steps back shows the same timestamp twice, so several corrections can cover it.
func (cs Corrections) Latest(ms int64) int64 {
	latest := int64(math.MinInt64)
	for _, c := range cs {
		if c.From <= ms && ms <= c.To {
			latest = max(latest, min(ms+c.By, c.End))
		}
	}
	if latest == math.MinInt64 {
		return ms
	}
	return latest
}

// with adds the corrections that cs does not cover yet. At the limit, it merges the first two.
func (cs Corrections) with(more ...Correction) Corrections {
	for _, c := range more {
		if slices.ContainsFunc(cs, func(o Correction) bool { return o.merge(c) == o }) {
			continue
		}
		cs = append(slices.Clone(cs), c)
		if len(cs) > correctionsMax {
			cs[1] = cs[0].merge(cs[1])
			cs = cs[1:]
		}
	}
	return cs
}

// onlyLater returns c without the timestamps that End would make older than they say.
func (c Correction) onlyLater() Correction {
	c.To = min(c.To, c.End)
	return c
}

// continues reports whether two corrections overlap, and are for the same error.
func (c Correction) continues(o Correction) bool {
	return near(o.By, c.By) && o.From <= c.To && c.From <= o.To
}

func (c Correction) merge(o Correction) Correction {
	return Correction{From: min(c.From, o.From), To: max(c.To, o.To), By: max(c.By, o.By), End: max(c.End, o.End)}
}
