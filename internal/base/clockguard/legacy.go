package clockguard

import "slices"

// Release 0.5.0 has the same window, but no history. It keeps a list of fixed corrections for clocks that were behind,
// and a list of setbacks that a later jump ahead turns into corrections. This file converts in both directions, for
// upgrades, rollbacks, and clusters that run both releases.

// legacySetbacksMax is the most setbacks that release 0.5.0 stores.
const legacySetbacksMax = 16

// legacyState has the fields of Setting that only release 0.5.0 needs.
type legacyState struct {
	Corrections Corrections     `json:"corrections,omitempty"`
	Setbacks    []legacySetback `json:"setbacks,omitempty"`
	Uncorrected legacySpan      `json:"uncorrected,omitzero"` // the timestamps that the next step ahead corrects
	Ahead       Corrections     `json:"ahead,omitempty"`      // of clocks that were ahead
	Tie         *Correction     `json:"tie,omitempty"`        // see legacyVote
}

type legacySpan struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// legacySetback is a range of timestamps from a clock that had jumped back.
type legacySetback struct {
	legacySpan
	// Low is the present time by the lowest reading since the jump, and Reached by the clock before the jump.
	Low     int64 `json:"low"`
	Reached int64 `json:"reached"`
	Age     int64 `json:"age"`
}

// legacyVote has the fields of a Vote that only release 0.5.0 needs.
type legacyVote struct {
	Behind Corrections `json:"behind,omitempty"` // the corrections of clocks that were behind
	// Tie is set while two nodes cannot decide between their clocks. It corrects the timestamps of the earlier clock,
	// and applies once the cluster's time has reached its End.
	Tie *Correction `json:"tie,omitempty"`
}

// legacyCorrections returns the corrections that make timestamps later. Release 0.5.0 would keep any other after the
// clock has reached its timestamps, and then delete new data.
func legacyCorrections(h *history) Corrections {
	out := h.Inherited
	for _, c := range h.translations() {
		if c.By > tolerance && c.From <= c.End {
			out = out.with(c.onlyLater())
		}
	}
	return out
}

func newLegacyState(h *history) legacyState {
	current := legacySpan{From: max(h.From, 0), To: max(h.Wall, h.To)}
	s := legacyState{Corrections: legacyCorrections(h), Uncorrected: current}
	lead, behind := h.smallestCatchUp()
	if !behind || h.Setback == 0 {
		return s
	}
	// The clock may be behind now, and be corrected after a rollback. Release 0.5.0 cannot tell the stretches apart,
	// so it gets one setback from the time 0, whose correction starts all lifetimes again.
	all := legacySetback{legacySpan: legacySpan{To: current.To}, Reached: h.Wall + lead, Age: grace}
	for _, s := range h.Stretches {
		all.To = max(all.To, s.To)
	}
	s.Setbacks = []legacySetback{all}
	return s
}

func (l *legacyState) valid() bool {
	invalid := func(s legacySetback) bool { return !inRange(s.Low, s.Reached) }
	bounded := max(len(l.Corrections), len(l.Ahead)) <= correctionsMax && len(l.Setbacks) <= legacySetbacksMax
	return bounded && !slices.ContainsFunc(l.Setbacks, invalid)
}

// upgrade derives the history and the dip from what release 0.5.0 stored.
func (s *stored) upgrade() {
	// The earlier steps are unknown, so the current stretch has all timestamps so far.
	h := &history{Wall: s.Wall, Down: s.lag(), Inherited: s.Corrections}
	if len(s.Setbacks) == 0 {
		h.To = s.Uncorrected.To
	}
	if s.Tie != nil {
		h.Inherited = h.Inherited.with(s.Tie.extended())
	}
	for _, c := range s.Ahead { // their lifetimes start again
		h.Stretches = append(h.Stretches, stretch{Correction: Correction{From: c.From, To: c.To, End: s.Wall}})
	}
	for _, b := range s.Setbacks {
		// Each setback was a step back, which ended the stretch before it.
		before := Correction{To: max(b.Reached, s.Uncorrected.To), By: s.Wall - b.Reached - h.Down, End: s.Wall}
		during := Correction{From: b.From, To: max(b.To, s.Wall+grace), By: s.Wall - b.Low, End: s.Wall}
		h.Stretches = append(h.Stretches, stretch{Correction: before}, stretch{Correction: during})
		h.Setback = setbackUnknown
		h.Steps++
		firstRecent := b.Age < grace && s.Dip.Depth == 0
		if depth := b.Reached - s.Wall + s.lag(); firstRecent && depth > tolerance {
			s.Dip = dip{Depth: depth, Age: b.Age}
		}
	}
	h.shorten()
	s.History = h
}

// extended returns the correction of a tie, which lasts until its last timestamp.
func (c Correction) extended() Correction {
	c.End = c.To + c.By
	return c
}

// newLegacyVote returns what a node of release 0.5.0 needs to keep the data that h protects. a may be nil.
func newLegacyVote(h *history, a *agreement) legacyVote {
	v := legacyVote{Behind: legacyCorrections(h)}
	if a != nil && !a.verified && !near(a.median, a.highest) {
		v.Tie = &Correction{From: max(h.From, 0), To: a.median + agreementAgeMax, By: a.highest - a.median, End: a.highest}
	}
	return v
}

// borrow returns the corrections in the votes that have no history. They are not stored, because each node of release
// 0.5.0 stores those of all nodes, and inherits them when it is upgraded. old is the previous agreement, or nil.
func borrow(votes []Vote, a, old *agreement) (borrowed Corrections) {
	if len(votes) == 0 && old != nil {
		return old.borrowed
	}
	for _, v := range votes {
		if v.History != nil {
			continue
		}
		for _, c := range v.Behind {
			// If End is in the future, the node has mistaken a step ahead of its own clock for a correction.
			if c.End <= a.median+tolerance {
				borrowed = borrowed.with(c)
			}
		}
		laterClockWon := v.Tie != nil && a.verified && v.Tie.End <= a.median+tolerance
		if laterClockWon {
			borrowed = borrowed.with(v.Tie.extended())
		}
	}
	return borrowed
}
