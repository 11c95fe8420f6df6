package queue

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/table/streamkey"
)

const (
	// searchKeysMax limits the keys that one step examines to find an item.
	searchKeysMax = 1 << 16
	// actionsRemembered is the number of applied actions whose repetition is recognized.
	actionsRemembered = 64
)

// ErrJobState is matched by the error of an action that does not apply to its job.
var ErrJobState = errors.New("leat: action does not apply to the job")

// ActionKind is the kind of an Action. The values are part of the protocol between nodes.
type ActionKind int8

const (
	// Cancel finishes a record, also in a lock. An embedded member can then no longer acknowledge it, and the
	// outcome from another is ignored.
	Cancel ActionKind = iota + 1
	// Reschedule sets the due time of a record that is Ready, Retrying or Scheduled.
	Reschedule
	// Take acquires such a record for Action.Member.
	Take
	// Stage stores Action.Records, which have died, for a redrive by Action.Member. They are delivered again if a
	// transaction commits Outcome.Acks. Its Offset is -1, so that earlier versions find no record and change nothing.
	Stage
)

// Action is an operator's change to one record.
type Action struct {
	Kind   ActionKind
	Offset base.Offset
	// ID is random and positive. A repetition of an applied action changes nothing, and has the same Outcome.
	ID     int64
	Due    int64 // a Time.Wall; the past means now
	Member Member
	// Dead limits the action to a dead record. Any other counts as Finished.
	Dead bool
	// Patient makes Cancel wait for a record in a lock, and Stage for one in a transaction.
	Patient bool
	// From is the Next of the previous attempt.
	From    []byte
	Records []Record `json:",omitempty"`
}

// Outcome is the result of an Action. Without Applied, Again or Full, the action does not apply to the State.
type Outcome struct {
	State   State // before the action; "" while the record has not been found
	Applied bool
	// Again asks for another attempt: at once if Next is set, and otherwise after a pause.
	Again bool
	Next  []byte
	// Full reports that the action would exceed CanceledMax.
	Full     bool
	Delivery *Delivery // of Take
	Acks     []Ack     `json:",omitempty"` // of Stage
}

// Act applies an action. It must be the only operation of its step, and the Log's records must stay valid.
func (q *Queue) Act(a Action) Outcome {
	if a.Kind == Stage {
		var o Outcome
		q.withCopies(func() { o = q.stage(&a) })
		return o
	}
	receipts := q.get(makeKey(kindActions))
	if state, ok := q.findReceipt(receipts, a.ID); ok {
		return Outcome{State: state, Applied: true}
	}
	a.Due = max(a.Due, q.now.Wall, 0)
	o := q.act(&a)
	if o.Applied && a.Kind != Take {
		q.addReceipt(receipts, a.ID, o.State)
	}
	return o
}

func (q *Queue) act(a *Action) Outcome {
	l, i := q.lockOf(a.Offset)
	switch start, end := q.log.Bounds(); {
	case q.canceled[a.Offset], a.Dead && l != nil && l.items[i].flags&flagDead == 0:
	case l != nil:
		return q.actOnAcquired(a, l, i)
	case a.Offset < q.deletedBefore:
	case q.get(copyKey(a.Offset)) != nil:
		key, next := q.search(a.Offset, a.From)
		if key == nil { // without next, the item has moved, or this step has yet to store it
			return Outcome{Again: true, Next: next}
		} else if !a.Dead || key[0] == kindDead {
			it, err := decodeItem(q.get(key))
			q.fail(err)
			return q.actOnItem(a, key, it)
		}
	case !a.Dead && max(q.cursor, start) <= a.Offset && a.Offset < end:
		return q.actOnUnread(a)
	}
	return Outcome{State: Finished}
}

func (q *Queue) actOnAcquired(a *Action, l *lock, i int) Outcome {
	it := &l.items[i]
	switch {
	case it.flags&flagDead != 0: // it is being moved
		return Outcome{State: Dead, Again: true}
	case it.held: // a transaction decides
	case a.Kind == Reschedule:
		return Outcome{State: InFlight}
	case a.Kind == Cancel && !a.Patient:
		if l.member.Embedded || !q.markItem(a.Offset) {
			q.finish(q.removeFromLock(l, i))
		}
		return Outcome{State: InFlight, Applied: true}
	case a.Kind == Take && l.member == a.Member: // a repetition
		if r, readable := q.recordOf(it); readable {
			return Outcome{State: Ready, Applied: true, Delivery: &Delivery{Record: r, Lock: l.id, Count: it.deliveries}}
		}
	}
	return Outcome{State: InFlight, Again: true}
}

func (q *Queue) actOnItem(a *Action, key []byte, it item) Outcome {
	o := Outcome{State: q.stateOf(key, &it), Applied: true}
	switch {
	case o.State == Blocked: // a line cannot have gaps
		o.Applied = a.Kind == Cancel && (q.removeFirst(key, &it) || q.markItem(a.Offset))
		o.Full = a.Kind == Cancel && !o.Applied
	case a.Kind == Cancel:
		q.unlist(key, &it)
		q.finish(it)
	case o.State == Dead:
		return Outcome{State: Dead, Again: true}
	case a.Kind == Take:
		q.unlist(key, &it)
		o.Delivery = q.takeFor(a.Member, it, new(q.copyOf(it.offset)))
	case o.State != Ready || a.Due > q.now.Wall:
		q.unlist(key, &it)
		q.push(delayedList, a.Due, it)
	}
	return o
}

func (q *Queue) actOnUnread(a *Action) Outcome {
	r, found, readable := q.readRecord(a.Offset)
	due, wanted := q.route(&r)
	if !readable {
		return Outcome{Again: true}
	} else if !found || !wanted {
		return Outcome{State: Finished}
	}
	o, m := Outcome{State: Ready, Applied: true}, mark{offset: a.Offset, kind: markSkip}
	if due > q.now.Wall {
		o.State = Scheduled
	}
	if a.Kind == Reschedule {
		m.kind, m.due = markDue, a.Due
	}
	q.setMark(m)
	if a.Kind == Take {
		o.Delivery = q.takeFor(a.Member, item{offset: a.Offset}, &r)
	}
	q.passSkipped()
	return o
}

// passSkipped moves the cursor past the records that are not to be delivered. Without a member, nothing else would
// release their marks.
func (q *Queue) passSkipped() {
	next, err := q.log.Read(q.cursor, func(r *Record) bool {
		_, wanted := q.route(r)
		return !wanted
	})
	q.fail(err)
	q.cursor = max(q.cursor, next)
}

func (q *Queue) takeFor(m Member, it item, r *Record) *Delivery {
	a := acquisition{Request: Request{Member: m, MaxRecords: 1}, q: q}
	it.deliveries++
	a.deliver(it, r, false)
	return &a.out[0]
}

// search returns the key of the item with a copy at an offset. If it has not found the item, next continues the search,
// or is nil at its end. The index or the record's header locates most delayed items without one.
func (q *Queue) search(offset base.Offset, from []byte) (found, next []byte) {
	r := q.copyOf(offset)
	due, _ := r.routing(&q.config)
	guess := makeKey(kindDelayed, due, int64(offset))
	if entry := q.get(retryKey(offset)); entry != nil {
		guess = q.retryingKey(offset, entry)
	}
	if q.get(guess) != nil {
		return guess, nil
	}
	line, phase := lineKey(&item{hash: q.keyHash(r.Key)}), 0
	if len(from) > 0 {
		phase, from = int(from[0]), from[1:]
	}
	ranges := [][2][]byte{ // the longest comes last
		{append(bytes.Clone(line), 0), append(line, 0xff)},
		{q.lists[availableList].from, makeKey(kindSuspect + 1)},
		{q.lists[deadList].from, makeKey(kindDead + 1)},
		{q.lists[delayedList].from, makeKey(kindDelayed + 1)},
	}
	suffix := binary.BigEndian.AppendUint64(nil, uint64(offset))
	for left := searchKeysMax; phase < len(ranges) && found == nil && next == nil; phase, from = phase+1, nil {
		q.fail(q.storage.Scan(later(ranges[phase][0], from), ranges[phase][1], func(key, value []byte) bool {
			matches := bytes.HasSuffix(key, suffix)
			if key[0] == kindLine {
				it, err := decodeItem(value)
				q.fail(err)
				matches = it.offset == offset
			}
			left--
			if matches && q.get(key) != nil { // this step may have moved it
				found = bytes.Clone(key)
			} else if left == 0 {
				next = append([]byte{byte(phase)}, key...)
			}
			return found == nil && next == nil && q.err == nil
		}))
	}
	return found, next
}

// keyHash identifies the records that OrderByKey keeps in order with a key.
func (q *Queue) keyHash(key []byte) [16]byte {
	if q.config.Streams {
		key = streamkey.Prefix(key)
	}
	sum := sha256.Sum256(key)
	return [16]byte(sum[:])
}

// findReceipt returns the State that an action has found, if it is among the recent ones.
func (q *Queue) findReceipt(receipts []byte, id int64) (state State, ok bool) {
	if receipts == nil {
		return "", false
	}
	d := newDecoder(receipts)
	for d.Len() > 0 {
		if other, text := d.number(), d.bytes(); other == id {
			state, ok = State(text), true
		}
	}
	q.fail(d.end("recent actions"))
	return state, ok
}

// addReceipt stores an action as the first of the recent ones.
func (q *Queue) addReceipt(receipts []byte, id int64, state State) {
	value := appendBytes(newValue(id), []byte(state))
	for d, n := newDecoder(receipts), 1; d.Len() > 0 && n < actionsRemembered; n++ {
		value = appendBytes(appendNumbers(value, d.number()), d.bytes())
	}
	q.set(makeKey(kindActions), value)
}
