package queue

import (
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// lockRecordsMax limits the records of one lock, which is rewritten whenever one of them leaves.
const lockRecordsMax = 64

// Member identifies the owner of acquisition locks.
type Member struct {
	ID string
	// Embedded is true for a worker in a Log's own process, which a poison record may crash.
	Embedded bool
}

// lock is the acquisition lock of records that a member acquired together.
type lock struct {
	id       int64
	member   Member
	presence Presence
	items    []item

	since     int64   // the Time.Wall at which it was created or loaded
	deadline  int64   // by Time.Steady
	reclaimBy int64   // by Time.Steady, or Never; see RequireReclaim
	endsAs    AckType // applied to the remaining items at the deadline
	low, high base.Offset
	floor     base.Offset // the lowest offset without a copy, as of the last End
	changed   bool
}

func (q *Queue) newLock(id int64, m Member, p Presence) *lock {
	l := &lock{id: id, member: m, presence: p, since: q.now.Wall, deadline: q.now.Steady + q.config.LockMillis, reclaimBy: Never, endsAs: Lose, low: Never}
	q.locks = append(q.locks, l)
	return l
}

// lockByID returns a lock, or nil.
func (q *Queue) lockByID(id int64) *lock {
	i, ok := slices.BinarySearchFunc(q.locks, id, func(l *lock, id int64) int { return cmp.Compare(l.id, id) })
	if !ok {
		return nil
	}
	return q.locks[i]
}

// lockOf returns the lock that has the item at an offset and the item's index, or nil.
func (q *Queue) lockOf(offset base.Offset) (l *lock, i int) {
	for _, l := range q.locks {
		if l.low <= offset && offset <= l.high {
			if i := l.find(offset); i >= 0 {
				return l, i
			}
		}
	}
	return nil, -1
}

// find returns the index of the item at an offset, or -1. l may be nil.
func (l *lock) find(offset base.Offset) int {
	if l != nil {
		for i := range l.items {
			if l.items[i].offset == offset {
				return i
			}
		}
	}
	return -1
}

func (q *Queue) addToLock(l *lock, it item) {
	l.items, l.changed = append(l.items, it), true
	l.low, l.high = min(l.low, it.offset), max(l.high, it.offset)
	if it.flags&flagDead == 0 {
		q.acquired++
	}
	if it.flags&flagInLine != 0 {
		if q.lockedKeys == nil {
			q.lockedKeys = make(map[[16]byte]struct{})
		}
		q.lockedKeys[it.hash] = struct{}{}
	}
}

func (q *Queue) removeFromLock(l *lock, i int) item {
	it := l.items[i]
	l.changed = true
	if i == 0 { // the usual case
		l.items = l.items[1:]
	} else {
		l.items = slices.Delete(l.items, i, i+1)
	}
	if it.flags&flagDead == 0 {
		q.acquired--
	}
	if it.flags&flagInLine != 0 {
		delete(q.lockedKeys, it.hash)
	}
	return it
}

func (l *lock) encode() []byte {
	b := append(make([]byte, 0, 32+len(l.member.ID)+4*len(l.items)), version)
	b = appendNumbers(appendBytes(b, []byte(l.member.ID)), encodeHolder(l.member, l.presence))
	previous := base.Offset(0)
	for i := range l.items {
		b, previous = l.items[i].appendTo(b, previous), l.items[i].offset
	}
	return b
}

func decodeLock(value []byte) (m Member, p Presence, items []item, err error) {
	d := newDecoder(value)
	id, flags := string(d.bytes()), d.number()
	m, p = Member{ID: id, Embedded: flags != 0}, decodePresence(flags)
	for previous := base.Offset(0); d.Len() > 0 && len(items) < lockRecordsMax; {
		it := d.item(previous)
		items, previous = append(items, it), it.offset
	}
	return m, p, items, d.end("acquisition lock")
}

func (l *lock) updateFloor() {
	l.floor, l.changed = Never, false
	for i := range l.items {
		if l.items[i].flags&flagCopied == 0 {
			l.floor = min(l.floor, l.items[i].offset)
		}
	}
}

// endLocks writes the locks that have changed, and updates the floor.
func (q *Queue) endLocks() {
	q.floor = q.cursor
	for _, l := range q.locks {
		if l.changed {
			var value []byte
			if len(l.items) > 0 {
				value = l.encode()
			}
			q.set(makeKey(kindLock, l.id), value)
			l.updateFloor()
		}
		q.floor = min(q.floor, l.floor)
	}
	q.locks = slices.DeleteFunc(q.locks, func(l *lock) bool { return len(l.items) == 0 })
	q.numLocks = int64(len(q.locks))
	if q.numLocks == 0 {
		q.lockedKeys = nil // a map does not shrink
	}
}

// expire ends the locks whose deadline has passed, except for their held items.
func (q *Queue) expire() {
	for _, l := range q.locks {
		for i := 0; l.deadline <= q.now.Steady && i < len(l.items) && !q.Full(); {
			if l.items[i].held {
				i++
				continue
			}
			q.work++
			q.apply(l, i, &Ack{Type: l.outcome()})
		}
	}
}

// EndLocks ends the locks of the members that match, as if they had acknowledged every record with a
// type: Release, Return or Lose. What does not fit in this step follows in the next ones; see
// Continues. A held record follows if its transaction aborts.
func (q *Queue) EndLocks(match func(Member) bool, as AckType) {
	for _, l := range q.locks {
		if match(l.member) {
			l.deadline, l.endsAs = q.now.Steady, as
		}
	}
	q.expire()
}

// Extend gives the locks of embedded members more time, unless EndLocks has ended them. Call it between
// steps.
func (q *Queue) Extend(millis int64) {
	for _, l := range q.locks {
		if l.member.Embedded && l.deadline > q.now.Steady {
			l.deadline += millis
		}
	}
}

// LockedMillis returns the time until a member's last lock expires, or 0 if it has none. Call it between steps.
func (q *Queue) LockedMillis(m Member) (millis int64) {
	for _, l := range q.locks {
		if l.member == m {
			millis = max(millis, l.deadline-q.now.Steady)
		}
	}
	return millis
}

// Unreceived returns the acknowledgements that return the records of a member's lost responses. They are not applied
// here, because r may itself be a late duplicate, after which the member has received further locks.
func (q *Queue) Unreceived(r Request) (acks []Ack) {
	for _, l := range slices.Backward(q.locks) {
		if r.NextLock == 0 || l.id < r.NextLock {
			break
		}
		for i := 0; l.member == r.Member && i < len(l.items); i++ {
			acks = append(acks, Ack{First: l.items[i].offset, Last: l.items[i].offset, Lock: l.id, Type: Return})
		}
	}
	return acks
}

// NextExpiry returns the Time.Steady at which a step must run to end a lock, or Never.
func (q *Queue) NextExpiry() int64 {
	next := int64(Never)
	for _, l := range q.locks {
		if end := min(l.deadline, l.reclaimBy); end < next && slices.ContainsFunc(l.items, func(it item) bool { return !it.held }) {
			next = end
		}
	}
	return next
}
