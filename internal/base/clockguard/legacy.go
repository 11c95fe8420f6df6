package clockguard

import "slices"

// Release 0.5.0 has the same window, but no history. It keeps a list of fixed corrections for clocks that were behind,
// and a list of setbacks that a later jump ahead turns into corrections. This file converts that
// state, which directories and buckets may still have.

// legacySetbacksMax is the most setbacks that release 0.5.0 stores.
const legacySetbacksMax = 16

// legacyState has the fields of Setting that release 0.5.0 wrote in place of a history.
type legacyState struct {
	Corrections Corrections     `json:"corrections,omitempty"`
	Setbacks    []legacySetback `json:"setbacks,omitempty"`
	Uncorrected legacySpan      `json:"uncorrected,omitzero"` // the timestamps that the next step ahead corrects
	Ahead       Corrections     `json:"ahead,omitempty"`      // of clocks that were ahead
	// Tie is set while two nodes cannot decide between their clocks. It corrects the timestamps of the earlier clock.
	Tie *Correction `json:"tie,omitempty"`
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
