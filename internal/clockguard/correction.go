package clockguard

import "slices"

// Correction says that the timestamps in [From, To] may come from a clock that was up to By behind, until the true
// time End. All are milliseconds.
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
	latest := ms
	for _, c := range cs {
		if c.From <= ms && ms <= c.To {
			latest = max(latest, min(ms+c.By, c.End))
		}
	}
	return latest
}

// with adds c. At the limit, it merges the two oldest corrections into one that covers both.
func (cs Corrections) with(c Correction) Corrections {
	out := append(slices.Clone(cs), c)
	if len(out) > correctionsMax {
		a, b := out[0], out[1]
		out = out[1:]
		out[0] = Correction{From: min(a.From, b.From), To: max(a.To, b.To), By: max(a.By, b.By), End: max(a.End, b.End)}
	}
	return out
}

// endedBy limits each End to now, so that a step ahead that was mistaken for a correction does not keep data.
func (cs Corrections) endedBy(now int64) Corrections {
	out := slices.Clone(cs)
	for i := range out {
		out[i].End = min(out[i].End, now)
	}
	return out
}
