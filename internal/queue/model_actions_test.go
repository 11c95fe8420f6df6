package queue

import (
	"errors"

	"github.com/leatlog/leat/internal/base"
)

// appliedAction is an action in a write, with the state that it has found.
type appliedAction struct {
	Action
	state State
}

// act runs a step with one action, which is sometimes the previous one again.
func (m *model) act() {
	a := Action{Kind: []ActionKind{Cancel, Reschedule}[m.IntN(2)], Offset: base.Offset(len(m.state) - m.IntN(min(12, len(m.state)+1))),
		ID: 1 + m.Int64N(1<<62), Due: m.now.Wall + m.Int64N(3)*20}
	if m.lastAction.ID != 0 && m.IntN(4) == 0 {
		a = m.lastAction
	}
	m.lastAction = a
	first, repeated := m.applied[a.ID]
	leader := m.IntN(8) / 7
	q := m.leaders[leader]
	current := m.isCurrent(q)
	q.Begin(m.config, m.now)
	o := q.Act(a)
	var w pendingWrite
	var err error
	if w.Write, _, err = q.End(); o.Applied && !repeated {
		w.action = &appliedAction{a, o.State}
	}
	m.check(!repeated || err != nil || o.Applied && o.State == first, "%+v found a %s job, and then: %+v", a, first, o)
	if current && int(a.Offset) < len(m.state) && !repeated && o.State != "" {
		m.check(m.state[a.Offset].finished == (o.State == Finished), "%+v found a %s job, which is %+v", a, o.State, m.state[a.Offset])
	}
	m.write(leader, w, err, true)
}

// cancelSelected runs the next step of a selection, and compares its counts with the records that it has finished.
func (m *model) cancelSelected() {
	q, s := m.leaders[0], &m.selection
	if !m.isCurrent(q) || len(m.state) == 0 {
		return
	}
	if s.At.From == nil {
		*s = Selection{Action: Action{Kind: Cancel}, Key: m.log.records[m.IntN(len(m.state))].Key,
			State: []State{"", "", Ready, InFlight, Retrying, Scheduled, Blocked, Dead}[m.IntN(8)]}
	}
	s.ID = 1 + m.Int64N(1<<62)
	q.Begin(m.config, m.now)
	out := q.Select(*s, base.Offset(len(m.state)))
	w, _, err := q.End()
	if s.At = out.Next; !m.write(0, pendingWrite{Write: w}, err, false) {
		return
	}
	listed, changed := make(map[base.Offset]bool), int64(0)
	for state := range sections {
		page, err := q.List(Listing{State: state, Limit: len(m.state) + 1})
		m.check(err == nil && page.Next == nil, "list %s: %v", state, err)
		for _, j := range page.Jobs {
			listed[j.Offset] = true
		}
	}
	for state, n := range out.Changed {
		m.check(s.State == "" || state == s.State, "%+v has canceled a %s job", s, state)
		changed += n
	}
	for i, r := range m.log.records {
		selected := r.Offset < s.At.End && (s.Key == nil || string(r.Key) == string(s.Key))
		if !listed[r.Offset] && !m.state[i].finished {
			m.check(selected, "%+v has canceled offset %d", s, i)
			m.state[i].finished, changed = true, changed-1
		}
		m.check(!listed[r.Offset] || !selected || s.State != "" || s.At.From != nil, "%+v has left offset %d", s, i)
	}
	m.check(changed == 0, "%+v has miscounted by %d", s, changed)
}

func (m *model) isCurrent(q *Queue) bool {
	sequence, _ := SequenceOf(m.storage[string(HeadKey())])
	return uint64(q.sequence) == sequence
}

func (m *model) applyAction(a *appliedAction) {
	_, twice := m.applied[a.ID]
	m.check(!twice, "%+v was applied twice", a)
	if m.applied[a.ID] = a.state; a.Kind == Cancel {
		m.finish(job{Delivery: Delivery{Record: m.log.records[a.Offset]}, dead: true})
	} else {
		m.state[a.Offset].due = a.Due
	}
}

// forgetIndex leaves the index of retrying items as an earlier version would: stale or missing.
func (m *model) forgetIndex() {
	for key := range m.storage {
		if key[0] == kindRetry && m.IntN(2) == 0 {
			delete(m.storage, key)
		}
	}
	m.storage[string(retryKey(base.Offset(m.IntN(len(m.state)+1))))] = newValue(0)
	m.storage[string(makeKey(kindRetrySummary))] = appendBytes(newValue(0, 7), nil)
	h, _ := decodeHead(m.storage[string(HeadKey())])
	h.sequence++
	m.storage[string(HeadKey())] = h.encode()
	m.load(0)
}

// checkListings compares the pages of all states with the counts, and with the unfinished records.
func (m *model) checkListings(q *Queue) {
	info, err := q.Describe()
	backlog, failed := q.Backlog()
	m.check(errors.Join(err, failed) == nil, "describe: %v, %v", err, failed)
	listed := make(map[base.Offset]State)
	for state, want := range map[State]int64{Ready: info.Unread - info.Skipped + info.Available + backlog.Due, InFlight: info.Acquired,
		Retrying: info.Retrying - backlog.DueRetrying, Scheduled: info.Scheduled - backlog.Due + backlog.DueRetrying, Blocked: info.InLines, Dead: info.Dead} {
		before := len(listed)
		for l, more := (Listing{State: state, Limit: 1 + m.IntN(9)}), true; more && m.err == nil; more = l.From != nil {
			page, err := q.List(l)
			m.check(err == nil && !page.Stalled && len(page.Jobs) <= l.Limit, "list %s: %+v, %v", state, page, err)
			for _, j := range page.Jobs {
				m.check(listed[j.Offset] == "" && j.State == state, "offset %d is listed as %s, %s and %s", j.Offset, listed[j.Offset], state, j.State)
				m.check(string(j.Value) == string(m.log.records[j.Offset].Value), "offset %d is listed with value %q", j.Offset, j.Value)
				listed[j.Offset] = state
			}
			l.From = page.Next
		}
		m.check(int64(len(listed)-before) == want, "%d jobs are listed as %s, but %d are counted", len(listed)-before, state, want)
	}
	for offset, s := range m.state {
		m.check(s.finished == (listed[base.Offset(offset)] == ""), "offset %d is %+v, and listed as %q", offset, s, listed[base.Offset(offset)])
	}
}
