package queue

import (
	"bytes"
	"encoding/json"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// A step of Take ends after this many records or bytes, which fit in one transaction.
const (
	takeRecordsMax = 1024
	takeBytesMax   = 256 << 10
)

// Selection is one step of an action on many records. Reschedule makes the records due now.
type Selection struct {
	// Action has no Offset, Due, Dead or From. Each step has its own ID.
	Action
	// State is "" for all. An unread record with a delay is Scheduled. Take ignores it.
	State State
	// Key, unless nil, and Headers narrow the selection.
	Key     []byte
	Headers map[string]string
	// BeforeVersion, unless 0, selects only the earlier events of the stream with Key.
	BeforeVersion int64 `json:",omitempty"`
	At            Position
}

// Position is where a Selection continues. The zero Position is its start.
type Position struct {
	// End is the end of the log at the first step. Later records are not selected.
	End base.Offset `json:"e,omitempty"`
	// Sequence and Lock are above those of the available items and the locks at the start. Without them, canceling
	// the records of a state would also cancel those that take their place.
	Sequence int64  `json:"s,omitempty"`
	Lock     int64  `json:"l,omitempty"`
	From     []byte `json:"f,omitempty"`
	// Passes counts how often a Selection has started again, because members had moved some of its records.
	Passes int `json:"p,omitempty"`
}

// Rewind returns the start of another pass over the same records.
func (p Position) Rewind() Position { return Position{End: p.End, From: []byte{0}} }

// Selected is the result of a step of a Selection.
type Selected struct {
	Changed  map[State]int64 `json:"changed,omitempty"` // by the state before
	Examined int64           `json:"examined,omitempty"`
	// Next has no From after the last step.
	Next Position `json:"next"`
	// Stalled asks for a pause: the record at Next is unreadable, in a transaction or being moved.
	Stalled bool `json:"stalled,omitempty"`
	// Full reports that the record at Next would exceed CanceledMax.
	Full bool `json:"full,omitempty"`
	// Repeated reports that the step had already been applied. The fields below are then empty.
	Repeated   bool          `json:"repeated,omitempty"`
	Running    []base.Offset `json:"running,omitempty"` // the records that were canceled in flight
	Deliveries []Delivery    `json:"deliveries,omitempty"`
}

// selector is a step of a Selection in progress. It visits records as a listing does.
type selector struct {
	Selection
	end   base.Offset // of the log's records that may be selected
	out   Selected
	l     *lister
	taken acquisition
}

// Select applies the next step of a Selection, at a cost like that of List. end is the partition's high watermark. It must be
// the only operation of its step, and the Log's records must stay valid.
func (q *Queue) Select(sel Selection, end base.Offset) (out Selected) {
	receipts := q.get(makeKey(kindActions))
	if receipt, ok := q.findReceipt(receipts, sel.ID); ok {
		out.Repeated = true
		if json.Unmarshal([]byte(receipt), &out) != nil {
			q.fail(corrupt("recent actions"))
		}
		return out
	}
	sel.Due = max(q.now.Wall, 0)
	if end == 0 && q.lastID == 0 { // there has never been a record, in the log or from a redrive
		return out
	}
	if sel.At.End == 0 {
		sel.At.End = max(end, 1)
	}
	if sel.At.Sequence == 0 {
		sel.At.Sequence, sel.At.Lock = q.sequence, q.lastID+1
	}
	s := &selector{Selection: sel, end: min(sel.At.End, end), out: Selected{Changed: make(map[State]int64), Next: sel.At},
		taken: acquisition{Request: Request{Member: sel.Member, MaxRecords: takeRecordsMax, MaxBytes: takeBytesMax}, q: q}}
	s.l = &lister{Listing: Listing{State: sel.State, From: sel.At.From, Limit: 1}, q: q, selector: s}
	q.withCopies(func() { s.l.run(s.sections()) })

	out = s.out
	out.Examined, out.Stalled, out.Next.From = int64(min(s.l.examined, pageRecordsMax)), s.l.Stalled, s.l.Next
	if out.Stalled && (sel.State == Dead || sel.Kind == Take && s.l.Next[0] == 0) { // the record may return to a list
		out.Next = sel.At.Rewind()
	}
	out.Running = nil
	if len(out.Changed) > 0 {
		receipt, _ := json.Marshal(out) // this type cannot fail
		q.addReceipt(receipts, sel.ID, State(receipt))
	}
	out.Running, out.Deliveries = s.out.Running, s.taken.out
	return out
}

// sections returns the places to visit. Where it can, the order follows the way that records move. Lines precede
// the records that they wait for, which would release them.
func (s *selector) sections() []section {
	switch {
	case s.Kind == Take:
		return []section{(*lister).acquired, (*lister).available, (*lister).due, s.unread}
	case s.State == "":
		return []section{s.unread, (*lister).blocked, (*lister).retrying, (*lister).scheduled, (*lister).due, (*lister).available,
			(*lister).dead, (*lister).acquired, s.verify}
	case s.State == Ready:
		return []section{s.unread, (*lister).due, (*lister).available}
	case s.State == Scheduled:
		return []section{s.unread, (*lister).scheduled}
	case s.State == Dead:
		return []section{(*lister).dead, (*lister).acquired}
	}
	return sections[s.State]
}

func (s *selector) full() bool { return !s.taken.wantsMore() }

func (s *selector) matches(r *Record) bool {
	inRange := r.Offset < s.At.End || r.Offset >= spareOffsets
	return inRange && s.matchesKey(r) && r.hasHeaders(s.Headers)
}

// matchesKey also selects an event by the key of its stream. It cancels no deletion that way, because a worker must learn of it.
func (s *selector) matchesKey(r *Record) bool {
	switch {
	case s.Key == nil, r.Key != nil && bytes.Equal(r.Key, s.Key):
		return true
	case !streamkey.BelongsTo(r.Key, s.Key), s.Kind == Cancel && r.Value == nil:
		return false
	}
	return s.BeforeVersion == 0 || streamkey.Version(r.Key) < s.BeforeVersion
}

// visit applies the action to an item, if that is selected. For an item in a lock, key and it are zero.
func (s *selector) visit(j *Job, key []byte, it item) {
	q, o := s.l.q, Outcome{}
	s.Offset = j.Offset
	if !s.matches(&j.Record) {
		return
	}
	switch {
	case key == nil:
		if l, i := q.lockOf(j.Offset); s.State != InFlight || l.id < s.At.Lock {
			key, o = copyKey(j.Offset), q.actOnAcquired(&s.Action, l, i)
		}
	case key[0] == kindAvailable && q.keyNumber(key) >= s.At.Sequence && (s.State == Ready || s.Kind == Take):
	case s.Kind == Take:
		q.unlist(key, &it)
		s.take(it, &j.Record)
		o = Outcome{State: Ready, Applied: true}
	default:
		o = q.actOnItem(&s.Action, key, it)
	}
	s.out.Full = o.Full
	if o.Full || o.Again {
		s.l.endAt(key, o.Again)
	} else if o.Applied {
		s.out.Changed[o.State]++
		if o.State == InFlight {
			s.out.Running = append(s.out.Running, j.Offset)
		}
	}
}

func (s *selector) take(it item, r *Record) {
	it.deliveries++
	s.taken.deliver(it, r, false)
}

// unread visits the log. While no record before them stays, it moves the cursor past records instead of marking them.
func (s *selector) unread(l *lister, from []byte) {
	q := l.q
	_, end := q.log.Bounds()
	at := max(q.cursor, offsetIn(from))
	for passing := at == q.cursor; at < s.end && l.examine(copyKey(at)); {
		next, err := q.log.Read(at, func(r *Record) bool {
			if r.Offset >= min(end, s.end) || !l.examine(copyKey(r.Offset)) {
				return false
			}
			if passing {
				q.cursor = r.Offset
			}
			l.bytesRead += r.Size()
			passing = s.visitUnread(r, passing) && passing
			return true
		})
		q.fail(err)
		if l.Next == nil && next <= at {
			l.endAt(copyKey(at), true)
		}
		at = next
		if passing {
			q.cursor = max(q.cursor, at)
		}
	}
}

// visitUnread reports whether the cursor may pass the record.
func (s *selector) visitUnread(r *Record, passing bool) bool {
	q, state := s.l.q, Ready
	due, wanted := q.route(r)
	if due > q.now.Wall {
		state = Scheduled
	}
	if !wanted || s.State != "" && s.State != state || !s.matches(r) {
		return !wanted
	}
	s.out.Changed[state]++
	if s.Kind == Reschedule {
		q.setMark(mark{offset: r.Offset, kind: markDue, due: s.Due})
		return false
	}
	if !passing {
		q.setMark(mark{offset: r.Offset, kind: markSkip})
	}
	if s.Kind == Take {
		s.take(item{offset: r.Offset}, r)
	}
	return true
}

// verify starts another pass if a selected record has escaped, because a member moved it to a place that had been visited.
// The log and the locks come earlier, so such a record has a copy, and copies never move.
func (s *selector) verify(l *lister, from []byte) {
	q := l.q
	if len(from) == 0 { // a scan would miss the copies of this step
		l.endAt(copyKey(0), false)
		return
	}
	q.scan(copyKey(max(offsetIn(from), q.deletedBefore, q.copiesFrom)), func(key, value []byte) bool {
		if l.examine(key) && !q.changed(key) {
			r, err := decodeRecord(offsetIn(key), value)
			q.fail(err)
			l.bytesRead += len(value)
			if s.matches(&r) && !q.canceled[r.Offset] {
				l.Next = []byte{1} // no record returns to the log
				s.out.Next.Passes++
			}
		}
		return l.Next == nil
	})
}
