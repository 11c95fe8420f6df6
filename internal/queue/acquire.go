package queue

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// framingBytes exceeds what a batch adds to the size of its only record.
const framingBytes = recordbatch.HeaderSize + 40

// Request asks for records.
type Request struct {
	Member     Member
	MaxRecords int
	// MaxBytes ends the request once its records have that size. 0 means no limit.
	MaxBytes int
	// Strict ends it before a record with which their batches could exceed MaxBytes. AnyFirst exempts the first record.
	Strict, AnyFirst bool `json:",omitempty"`
	// Suspect allows one suspect among the records.
	Suspect bool
	// Alone delivers a suspect, or a record on its last attempt, only as the sole record of the
	// request. It needs Suspect.
	Alone bool
	// NextLock, unless 0, is above the id of every lock that the member has received; see Queue.Unreceived.
	NextLock int64 `json:",omitempty"`
	// Presence is set by the server of a dialed Log.
	Presence Presence `json:",omitzero"`
	// ReclaimMillis, unless 0, means that the server asks for no records, but reports that the member's connection was
	// closed. It is the argument of Queue.RequireReclaim.
	ReclaimMillis int64 `json:",omitempty"`
}

// Delivery is an acquired record. Its bytes must not be modified.
type Delivery struct {
	Record
	Lock      int64
	Count     int // deliveries, including this one
	Losses    int // of a suspect; otherwise 0
	Suspect   bool
	LastError string
}

// acquisition is a Request in progress.
type acquisition struct {
	Request
	q       *Queue
	lock    *lock
	out     []Delivery
	records int
	bytes   int
	refused int // see Queue.Refused
}

// The sources of records, which Acquire serves round-robin.
const (
	availableSource = iota
	dueSource
	unreadSource
	sources
)

// Acquire appends the records that a member acquires to dst. They are not sorted by offset. If Full is true
// afterwards, the next step may find more. So may the next request if Refused is positive.
//
// Available, due and unread records are served round-robin, also from one request to the next, so none of the
// three starves another.
func (q *Queue) Acquire(dst []Delivery, r Request) []Delivery {
	q.refused = 0
	q.missedTombstone = false
	if !q.exists || q.config.Paused {
		return dst
	}
	a := acquisition{Request: r, q: q, out: dst}
	more := func() bool { return a.wantsMore() && q.acquired < q.config.MaxLocks }
	a.take(suspectList, Never-1, func() bool { return a.Suspect && more() }, func(it item) { a.offer(it, true) })
	for exhausted := 0; more(); q.nextSource = (q.nextSource + 1) % sources {
		work, limit := q.work, a.records+max(1, r.MaxRecords/sources)
		if exhausted >= sources-1 { // the others have no records
			limit = r.MaxRecords
		}
		a.takeFromNextSource(func() bool { return a.records < limit && more() })
		if a.refused > 0 {
			break // the source stays next, so that the record is the first of a request
		} else if q.work > work {
			exhausted = 0
		} else if exhausted++; exhausted > sources { // one more, as orderedEnd depends on the visit to the due records
			q.nextSource = availableSource // all sources are empty, so none needs to stay next
			break
		}
	}
	q.refused = a.refused
	return a.out
}

// Refused returns the size of the record before which the last Acquire has ended for Request.Strict, or 0.
func (q *Queue) Refused() int { return q.refused }

// takeFromNextSource offers the records of the source that is next, for as long as more returns true.
func (a *acquisition) takeFromNextSource(more func() bool) {
	q := a.q
	offer := func(it item) { a.offer(it, false) }
	switch q.nextSource {
	case availableSource:
		a.take(availableList, Never-1, more, offer)
		for len(q.ready) > 0 && more() && a.copyFits(q.ready[0]) {
			it := q.ready[0]
			q.ready = q.ready[1:]
			offer(it)
		}
	case dueSource:
		a.take(delayedList, q.now.Wall, more, offer)
	case unreadSource:
		a.readLog(more)
	}
}

func (a *acquisition) readLog(more func() bool) {
	q := a.q
	start, end := q.log.Bounds()
	q.skipTo(start)
	if q.config.OrderByKey {
		end = q.orderedEnd(end)
	}
	for q.cursor < end && more() {
		q.beginPass(start)
		read := q.cursor // the offset after the last record that was offered
		next, err := q.log.Read(q.cursor, func(r *Record) bool {
			if q.missesTombstone(read, r.Offset) || r.Offset >= end || !more() || !a.fits(r.Size()) {
				return false
			}
			a.offerNew(r)
			read = r.Offset + 1
			return true
		})
		q.fail(err)
		if q.missesTombstone(read, next) {
			q.missedTombstone = true
			next = read
		}
		if err != nil || next <= q.cursor {
			break
		}
		q.work++ // a read may find only markers and aborted records
		q.cursor = next
	}
}

// orderedEnd returns the offset up to which the log can be read without overtaking a delayed record that was
// due before. Such a record joins its key's line only when a request reaches it. Records that become due
// later do not count, so they cannot starve the log.
func (q *Queue) orderedEnd(end base.Offset) base.Offset {
	if q.cursor >= q.seenEnd || q.NextDue() > q.now.Wall {
		q.seenEnd, q.seenAt = end, q.now.Wall
	}
	q.seenAt = min(q.seenAt, q.now.Wall)
	if q.NextDue() <= q.seenAt { // the clock may have been set back
		return q.cursor
	}
	return min(q.seenEnd, end)
}

// Cursor returns the offset of the first record that has not been read from the log.
func (q *Queue) Cursor() base.Offset { return q.cursor }

// CanAcquire reports whether a request may find a record. Call it between steps.
func (q *Queue) CanAcquire() bool {
	_, end := q.log.Bounds()
	return !q.config.Paused && q.acquired < q.config.MaxLocks &&
		(q.cursor < end || q.lengths[availableList] > 0 || q.HasSuspects() || q.NextDue() <= q.now.Wall)
}

// AcquireDead is Acquire for dead records. Accepting or rejecting one forgets it. After any other
// outcome it can be acquired again. Dead records do not count against Config.MaxLocks.
func (q *Queue) AcquireDead(dst []Delivery, r Request) []Delivery {
	a := acquisition{Request: r, q: q, out: dst}
	a.take(deadList, Never-1, a.wantsMore, func(it item) {
		q.work++
		if !q.dropDeleted(it) {
			a.deliverCopy(it, false)
		}
	})
	return a.out
}

func (a *acquisition) wantsMore() bool {
	return a.records < a.MaxRecords && (a.MaxBytes == 0 || a.bytes < a.MaxBytes) && a.refused == 0 && !a.q.Full()
}

// fits reports whether the request has room for a record. Otherwise it ends the request.
func (a *acquisition) fits(size int) bool {
	if a.Strict && a.bytes+size+(a.records+1)*framingBytes > a.MaxBytes && (a.records > 0 || !a.AnyFirst) {
		a.refused = size + framingBytes
	}
	return a.refused == 0
}

func (a *acquisition) copyFits(it item) bool {
	return !a.Strict || a.fits(len(a.q.get(copyKey(it.offset))))
}

// offerNew delivers or stores the record at the cursor.
func (a *acquisition) offerNew(r *Record) {
	q := a.q
	q.work++
	due, wanted := q.route(r)
	if !wanted {
		return
	}
	it := item{offset: r.Offset}
	if q.config.OrderByKey && r.Key != nil {
		it.flags, it.hash = flagOrdered, q.keyHash(r.Key)
	}
	if due == dueMalformed && q.config.DeadLetters {
		it.lastError = "header " + NotBeforeHeader + " must be Unix milliseconds as a decimal 64-bit integer, such as 1798352831121"
		q.copyRecord(&it, r)
		q.kill(it, Malformed)
	} else if due > q.now.Wall {
		q.copyRecord(&it, r)
		q.push(delayedList, due, it)
	} else if q.joinLine(&it, r) {
		it.deliveries++
		a.deliver(it, r, false)
	}
}

// offer delivers or stores an item that has a copy.
func (a *acquisition) offer(it item, suspect bool) {
	q := a.q
	q.work++
	if q.dropDeleted(it) || !q.joinLine(&it, nil) {
		return
	}
	last := it.deliveries > 0 && it.deliveries >= q.config.DeliveryLimit-1
	suspect = suspect || it.losses >= 2 || last && (it.losses == 1 || a.Alone)
	if suspect {
		if !a.Suspect || a.Alone && a.records > 0 {
			q.push(suspectList, q.sequence, it)
			return
		}
		a.Suspect = false
		if a.Alone {
			a.MaxRecords = 1
		}
	}
	it.deliveries++
	a.deliverCopy(it, suspect)
}

func (a *acquisition) deliverCopy(it item, suspect bool) {
	r := a.q.copyOf(it.offset)
	a.deliver(it, &r, suspect)
}

func (a *acquisition) deliver(it item, r *Record, suspect bool) {
	q := a.q
	if a.lock == nil || len(a.lock.items) == lockRecordsMax {
		q.lastID++
		a.lock = q.newLock(q.lastID, a.Member, a.Presence)
		a.lock.items = make([]item, 0, min(lockRecordsMax, a.MaxRecords-a.records))
	}
	q.addToLock(a.lock, it)
	a.records++
	a.bytes += r.Size()
	a.out = append(a.out, Delivery{Record: *r, Lock: a.lock.id, Count: it.deliveries, Suspect: suspect, LastError: it.lastError})
	if suspect {
		a.out[len(a.out)-1].Losses = it.losses
	}
}

// NextDue returns a Time.Wall before which no delayed record is due, or Never. It may be too early
// until an Acquire has looked for due records.
func (q *Queue) NextDue() int64 {
	if q.lengths[delayedList] == 0 {
		return Never
	}
	return q.lists[delayedList].rank
}
