package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/store/db"
)

// period is the times that one snapshot and its log restore. Periods are ordered by position, and their times may
// overlap or go back if a clock was wrong.
type period struct {
	*manifest // without Files
	bytes     int64
	from, to  time.Time     // inclusive
	step      time.Duration // of the writer's clock within the period
	next      *period       // nil for the newest
	// lost is why the following snapshot is unusable. The log replaces it up to to, unless that has a gap.
	lost error
}

// last returns the last time that the period restores. That is after to if the Log then stayed closed.
func (p *period) last(head *header) time.Time {
	if p.next == nil || p.lost != nil {
		return p.to
	}
	// If the next writer's clock was ahead, its start would hide the times at which it has written.
	opened := p.next.ClosedUntil
	if p.next.step != 0 || opened.After(head.Time) || opened.Before(p.to) {
		return p.to
	}
	return opened
}

// trueTime returns the time of commit n, whose clock showed t, on the scale of from and to. previous is that of the commit
// before it.
func (p *period) trueTime(n db.CommitNumber, t, previous time.Time) time.Time {
	switch {
	case previous.Sub(t) <= clockguard.Tolerance:
		return t
	case p.next != nil && p.next.at.Epoch == p.at.Epoch && n > p.next.Through:
		return p.to.Add(1)
	}
	return t.Add(p.step.Abs())
}

// timeline is the history of a bucket.
type timeline struct {
	periods []*period  // oldest first
	lost    []position // the unusable snapshots, newest first
	err     error      // why they are unusable
}

// readTimeline reads the manifests, newest first, and calls more with each usable one until it returns false.
func (v *view) readTimeline(ctx context.Context, more func(*manifest) bool) (t timeline, err error) {
	var next *period
	var lost error
	end, step := v.head.Restorable, v.head.Step
	for m, err := range v.history(ctx) {
		if m != nil && err != nil {
			t.lost, t.err, lost = append(t.lost, m.at), errors.Join(t.err, err), err
			continue
		} else if err != nil {
			return t, err
		}
		if lost != nil && (!m.HasLog || next == nil || m.at.Epoch != next.at.Epoch) {
			end, step, err = v.endOfLog(ctx, m)
			if err != nil {
				return t, err
			}
		}
		p := &period{manifest: m, from: m.Time, to: end.Add(max(-step, 0)), step: step, next: next, lost: lost}
		if p.to.Before(p.from) {
			p.to = p.from
		}
		for _, f := range m.Files {
			p.bytes += f.Size
		}
		t.periods = append(t.periods, p)
		if !more(m) {
			break
		}
		m.Files, m.Clock, m.Numbering.Topics = nil, nil, nil
		next, lost, end, step = p, nil, m.GapSince, m.Step
		if end.IsZero() {
			end = m.Time
		}
	}
	slices.Reverse(t.periods)
	for i, p := range t.periods {
		// A step that catches up with an earlier period has corrected a clock that was behind.
		if p.step > 0 && slices.ContainsFunc(t.periods[:i], func(o *period) bool {
			behind := o.to.Sub(p.from) - clockguard.Tolerance
			return behind > 0 && behind <= p.step
		}) {
			p.from = p.from.Add(p.step)
		}
	}
	return t, nil
}

// endOfLog returns the last time that the epoch of a snapshot has made restorable.
func (v *view) endOfLog(ctx context.Context, m *manifest) (end time.Time, step time.Duration, err error) {
	if !m.HasLog {
		return m.Time, 0, nil
	}
	at, err := newest(ctx, v.b, epochPrefix(m.at.Epoch))
	if err != nil {
		return end, 0, err
	}
	h, err := v.readHeader(ctx, at)
	if isUnreadable(err) {
		return m.Time, 0, nil
	}
	return h.Restorable, h.Step, err
}

// find returns the period from which a time is restored, with its Files. The zero time means the newest state.
func (v *view) find(ctx context.Context, at time.Time) (*period, error) {
	if !v.hasBackup() {
		return nil, v.noBackup(ctx)
	}
	if v.damaged != nil && (at.IsZero() || at.After(v.head.Restorable)) {
		return nil, lastGood(v.damaged, v.head.Restorable)
	}
	t, err := v.readTimeline(ctx, func(*manifest) bool { return !at.IsZero() })
	if err != nil {
		return nil, err
	}
	if len(t.periods) == 0 {
		return nil, fmt.Errorf("%w; put the object back, because no older snapshot is usable", t.err)
	}
	p := t.periods[0]
	if !at.IsZero() {
		p = t.choose(at, v.head)
		if p == nil {
			return nil, t.explain(at, v.head)
		}
	}
	if p.lost != nil && (at.IsZero() || at.After(p.to)) && (!p.HasLog || p.at.Epoch != v.head.Snapshot.Epoch) {
		return nil, lastGood(p.lost, p.to)
	}
	if p.Files == nil {
		p.manifest, err = readManifest(ctx, v.b, v.identity.ID, p.at)
	}
	return p, err
}

// choose returns the period that has a time, or nil. If the clock has shown the time more than once, the first
// occurrence counts, so that a restore never has later writes.
func (t *timeline) choose(at time.Time, head *header) (best *period) {
	var later, earlier int // the periods so far that began after at, and those since the last of them
	for _, p := range t.periods {
		if p.from.After(at) {
			earlier = 0
			if !p.from.After(head.Time) {
				later++
			}
			continue
		}
		earlier++
		within := at.Before(p.to) || at.Equal(p.to) && (p.next == nil || !at.Equal(p.next.from))
		switch {
		case within && p.HasLog && p.Log != "" && p.step == 0 && p.lost == nil: // monotonic time has confirmed its length
			return p
		case head.Writer == "": // a cluster's backups are single moments, so only their neighbors reveal a wrong time
			within = earlier >= later || at.Equal(p.from)
		case p.next == nil:
			within = true
		}
		if within && (best == nil || !p.from.Before(best.from)) {
			best = p
		}
	}
	if best != nil {
		return best
	}
	for _, p := range t.periods {
		if at.After(p.to) && !at.After(p.last(head)) {
			return p
		}
	}
	return nil
}

// explain returns the error for a time that no period has.
func (t *timeline) explain(at time.Time, head *header) error {
	var before, after *period
	for _, p := range t.periods {
		if p.to.Before(at) && (before == nil || !p.to.Before(before.to)) {
			before = p
		}
		if p.from.After(at) && (after == nil || p.from.Before(after.from)) {
			after = p // there is one, or choose would have returned the newest period
		}
	}
	switch {
	case before == nil:
		return errors.Join(fmt.Errorf("%w: the oldest restorable time is %s", ErrNoBackup, formatTime(after.from)), t.err)
	case before.lost != nil:
		return lastGood(before.lost, before.to)
	}
	return fmt.Errorf("%w: %s is in a gap of the backup; the nearest restorable times are %s and %s",
		ErrNoBackup, formatTime(at), formatTime(before.last(head)), formatTime(after.from))
}

// expired returns how many of the oldest periods have ended at a time that is due. One that has not protects all newer
// ones, whatever their times. A time after now proves nothing.
func (t *timeline) expired(now time.Time, due func(time.Time) bool) (n int) {
	for i, p := range t.periods {
		switch {
		case p.next == nil:
		case due(p.to) && due(p.next.from):
			n = i + 1
		case !p.to.After(now.Add(clockguard.Tolerance)) && !p.next.from.After(now.Add(clockguard.Tolerance)):
			return n
		}
	}
	return n
}

func lastGood(err error, t time.Time) error {
	return fmt.Errorf("%w; put the object back, or restore the last good time, %s", err, formatTime(t))
}
