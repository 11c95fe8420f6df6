package queue

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// State is the state of a record in a share partition. The values are part of the protocols.
type State string

// The root package's JobState documents the states.
const (
	Ready     State = "ready"
	InFlight  State = "in_flight"
	Retrying  State = "retrying"
	Scheduled State = "scheduled"
	Blocked   State = "blocked"
	Dead      State = "dead"
	Finished  State = "finished"
	// Runnable selects the records that are InFlight or Ready.
	Runnable State = "runnable"
)

// A page ends once List has examined pageRecordsMax items or pageReadBytesMax of records, or has PageBytes.
const (
	pageRecordsMax   = 4096
	pageReadBytesMax = 4 << 20
	PageBytes        = 1 << 20
)

// Listing asks for a page of the records in one state.
type Listing struct {
	State State
	From  []byte // the Next of the previous page
	Limit int
	// Headers selects the records that have all these headers.
	Headers map[string]string
}

// Page is the result of a Listing. It may be short or empty although Next is set.
type Page struct {
	Jobs []Job
	Next []byte // nil after the last page
	// Stalled reports that the log is unreadable at Next, or that the retrying records are being indexed.
	Stalled bool
}

// Job describes an unfinished record. Its bytes must not be modified. If the record has been removed from the log, it
// has only the offset.
type Job struct {
	Record
	State      State
	Deliveries int
	LastError  string
	Since      int64 // the Time.Wall at which it was acquired, or its lock was loaded; otherwise -1
	Due        int64 // the Time.Wall at which its delay ends, or -1
}

// A section lists the records of one place from a position on. A position is a key of that place; for the locks and the
// log it is an offset, in the form of a copy's key.
type section func(l *lister, from []byte)

var sections = map[State][]section{
	Ready:     {(*lister).available, (*lister).due, (*lister).unread},
	InFlight:  {(*lister).acquired},
	Retrying:  {(*lister).retrying},
	Scheduled: {(*lister).scheduled},
	Blocked:   {(*lister).blocked},
	Dead:      {(*lister).acquired, (*lister).dead},
	Runnable:  {(*lister).acquired, (*lister).available, (*lister).due, (*lister).unread},
}

// lister is a Listing in progress.
type lister struct {
	Listing
	Page
	q                          *Queue
	section                    byte // the first byte of Next
	examined, bytesRead, bytes int
	selector                   *selector // unless nil, it gets the jobs in place of the page
}

// List returns a page, whose cost depends on the records in locks, but not on those that wait. Call it like Describe, but
// the Log's records must stay valid. A record that changes its place between pages may be missed or repeated.
func (q *Queue) List(listing Listing) (Page, error) {
	l := &lister{Listing: listing, q: q}
	l.run(sections[l.State])
	if q.err != nil {
		return Page{}, q.failure()
	}
	return l.Page, nil
}

func (l *lister) run(all []section) {
	from := l.From
	if len(from) > 0 {
		l.section, from = from[0], from[1:]
	}
	for ; int(l.section) < len(all) && l.Next == nil; l.section, from = l.section+1, nil {
		all[l.section](l, from)
	}
}

// examine reports whether the page has room for the record at a position. Otherwise the next page starts there.
func (l *lister) examine(position []byte) bool {
	l.examined++
	full := len(l.Jobs) >= l.Limit || l.bytes >= PageBytes || l.examined > pageRecordsMax || l.bytesRead >= pageReadBytesMax
	if l.Next == nil && (full || l.selector != nil && l.selector.full()) {
		l.endAt(position, false)
	}
	return l.Next == nil
}

func (l *lister) endAt(position []byte, stalled bool) {
	l.Next, l.Stalled = append([]byte{l.section}, position...), stalled
}

// add adds a job to the page. key is that of its item in a list or a line, or nil.
func (l *lister) add(j Job, key []byte, it item) {
	l.bytesRead += j.Size()
	if l.selector != nil {
		l.selector.visit(&j, key, it)
	} else if j.hasHeaders(l.Headers) {
		l.Jobs, l.bytes = append(l.Jobs, j), l.bytes+j.Size()
	}
}

// items lists the items in the keys [lo, hi) whose state is the wanted one.
func (l *lister) items(from, lo, hi []byte, want State) {
	q := l.q
	lo = later(lo, from)
	if bytes.Compare(lo, hi) >= 0 {
		return
	}
	q.fail(q.storage.Scan(lo, hi, func(key, value []byte) bool {
		if l.examine(key) && (key[0] != kindLine || len(key) > lineKeyBytes) {
			l.addItem(key, value, want)
		}
		return l.Next == nil && q.err == nil
	}))
}

func (l *lister) addItem(key, value []byte, want State) {
	q := l.q
	if q.changed(key) { // the step of a Selection has moved it
		return
	}
	it, err := decodeItem(value)
	q.fail(err)
	if err != nil || q.stateOf(key, &it) != want || it.offset < q.deletedBefore {
		return
	}
	j := Job{Record: q.copyOf(it.offset), State: want, Deliveries: it.deliveries, LastError: it.lastError, Since: -1, Due: -1}
	if key[0] == kindDelayed {
		j.Due = q.keyNumber(key)
	}
	l.add(j, key, it)
}

// stateOf returns the state of the item with a key in a list or a line.
func (q *Queue) stateOf(key []byte, it *item) State {
	switch {
	case key[0] == kindLine && q.canceled[it.offset]:
		return Finished
	case key[0] == kindLine:
		return Blocked
	case key[0] == kindDead:
		return Dead
	case key[0] != kindDelayed || q.keyNumber(key) <= q.now.Wall:
		return Ready
	case it.deliveries > 0:
		return Retrying
	}
	return Scheduled
}

func later(a, b []byte) []byte {
	if bytes.Compare(a, b) < 0 {
		return b
	}
	return a
}

func (l *lister) available(from []byte) {
	l.items(from, l.q.lists[availableList].from, makeKey(kindSuspect+1), Ready)
}

func (l *lister) due(from []byte) {
	l.items(from, l.q.lists[delayedList].from, makeKey(kindDelayed, l.q.now.Wall+1), Ready)
}

func (l *lister) scheduled(from []byte) {
	if q := l.q; q.Indexing() || q.lengths[delayedList] > q.retries.count {
		l.items(from, makeKey(kindDelayed, q.now.Wall+1), makeKey(kindDelayed+1), Scheduled)
	}
}

func (l *lister) blocked(from []byte) {
	if l.q.inLines > 0 {
		l.items(from, makeKey(kindLine), makeKey(kindLine+1), Blocked)
	}
}

func (l *lister) dead(from []byte) {
	l.items(from, l.q.lists[deadList].from, makeKey(kindDead+1), Dead)
}

func (l *lister) retrying(from []byte) {
	q := l.q
	if q.Indexing() || q.changed(makeKey(kindRetrySummary)) { // or this step has completed the index
		l.endAt(from, true)
	} else if q.retries.count > 0 {
		q.scan(retryKey(offsetIn(from)), func(key, entry []byte) bool {
			if l.examine(key) {
				delayed := q.retryingKey(offsetIn(key), entry)
				l.addItem(delayed, q.get(delayed), Retrying)
			}
			return l.Next == nil
		})
	}
}

// offsetIn returns the offset in a position, or 0 if it has none.
func offsetIn(position []byte) base.Offset { return base.Offset(max(0, HoldID(position))) }

// acquired lists the items in locks by offset: the dead ones for the state Dead, all without a state, and otherwise the others.
func (l *lister) acquired(from []byte) {
	type locked struct {
		item
		since int64
	}
	var all []locked
	for _, lock := range l.q.locks {
		for i := range lock.items {
			it := lock.items[i]
			unfinished := !it.isWitness() && !l.q.canceled[it.offset]
			if unfinished && it.offset >= offsetIn(from) && (l.State == "" || (it.flags&flagDead != 0) == (l.State == Dead)) {
				all = append(all, locked{it, lock.since})
			}
		}
	}
	slices.SortFunc(all, func(a, b locked) int { return cmp.Compare(a.offset, b.offset) })
	for _, it := range all {
		if !l.examine(copyKey(it.offset)) {
			return
		}
		j := Job{State: InFlight, Deliveries: it.deliveries, LastError: it.lastError, Since: it.since, Due: -1}
		if l.State == Dead {
			j.State, j.Since = Dead, -1
		}
		var readable bool
		j.Record, readable = l.q.recordOf(&it.item)
		if !readable {
			l.endAt(copyKey(it.offset), true)
			return
		}
		l.add(j, nil, item{})
	}
}

func (l *lister) unread(from []byte) {
	q := l.q
	start, end := q.log.Bounds()
	for at := max(q.cursor, start, offsetIn(from)); at < end && l.examine(copyKey(at)); {
		next, err := q.log.Read(at, func(r *Record) bool {
			if r.Offset >= end || !l.examine(copyKey(r.Offset)) {
				return false
			}
			if due, wanted := q.route(r); wanted && due > 0 {
				l.add(Job{Record: *r, State: Ready, Since: -1, Due: due}, nil, item{})
			} else if wanted {
				l.add(Job{Record: *r, State: Ready, Since: -1, Due: -1}, nil, item{})
			}
			return true
		})
		q.fail(err)
		if l.Next == nil && next <= at {
			l.endAt(copyKey(at), true)
		}
		at = next
	}
}
