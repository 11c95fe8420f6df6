package queue

import (
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

const (
	// CanceledMax limits the marks of the kind markCanceled, which are all in memory.
	CanceledMax = 10_000
	// windowMarksMax limits the marks of unread records in memory.
	windowMarksMax = 256
	// passedMarksMax limits the stored marks that one step deletes.
	passedMarksMax = 2 * stepRecordsMax
)

// mark is an Action that waits for a record which cannot be taken out of its place: the log, a line, or the lock of a
// Kafka client, all of whose acknowledgements in a request would otherwise fail.
type mark struct {
	offset base.Offset
	kind   int64
	due    int64 // of markDue
}

const (
	markDue      = iota // replaces the NotBeforeHeader of an unread record
	markSkip            // the cursor passes over the record
	markCanceled        // the item is finished when it is next in the line, or it leaves its lock
)

// unreadMarks describes the marks of unread records, of which there may be any number.
type unreadMarks struct {
	low   base.Offset // none is below it
	skips int64       // those of the kind markSkip
	// window has the stored marks in [from, to), by offset. It lacks the changes of this step.
	window   []mark
	from, to base.Offset
}

func markKey(offset base.Offset) []byte { return makeKey(kindMark, int64(offset)) }

func (q *Queue) decodeMark(key, value []byte) mark {
	d := newDecoder(value)
	m := mark{base.Offset(q.keyNumber(key)), d.number(), d.number()}
	q.fail(d.end("mark"))
	return m
}

func (q *Queue) loadMark(key, value []byte) bool {
	m := q.decodeMark(key, value)
	if m.kind == markCanceled {
		if l, _ := q.lockOf(m.offset); l == nil && q.get(copyKey(m.offset)) == nil { // an earlier version has finished it
			m.kind = markDue // endMarks deletes it
		}
	}
	q.rememberMark(m)
	return true
}

// markItem marks an item as canceled, and empties its copy, which may stay for long. It returns false if there are too many.
func (q *Queue) markItem(offset base.Offset) bool {
	if len(q.canceled) >= CanceledMax {
		return false
	}
	q.setMark(mark{offset: offset, kind: markCanceled})
	if key := copyKey(offset); q.get(key) != nil {
		q.set(key, new(Record).encode())
	}
	return true
}

// setMark adds a mark, or replaces one of the kind markDue.
func (q *Queue) setMark(m mark) {
	q.set(markKey(m.offset), newValue(m.kind, m.due))
	q.rememberMark(m)
}

func (q *Queue) rememberMark(m mark) {
	if m.kind != markCanceled {
		q.marks.low = min(q.marks.low, m.offset)
		q.marks.skips += boolNumber(m.kind == markSkip)
		return
	}
	if q.canceled == nil {
		q.canceled = make(map[base.Offset]bool)
	}
	q.canceled[m.offset] = true
}

// findMark returns the mark of an unread record.
func (q *Queue) findMark(offset base.Offset) (m mark, ok bool) {
	u := &q.marks
	if offset < u.low {
		return m, false
	}
	if key := markKey(offset); q.changed(key) {
		return q.decodeMark(key, q.get(key)), true
	} else if offset < u.from || offset >= u.to {
		u.window, u.from, u.to = u.window[:0], offset, Never
		q.scan(key, func(key, value []byte) bool {
			u.window = append(u.window, q.decodeMark(key, value))
			if len(u.window) == windowMarksMax {
				u.to = u.window[windowMarksMax-1].offset + 1
			}
			return u.to == Never
		})
	}
	i, ok := slices.BinarySearchFunc(u.window, offset, func(m mark, offset base.Offset) int { return cmp.Compare(m.offset, offset) })
	if ok {
		m = u.window[i]
	}
	return m, ok
}

// route is Record.routing for an unread record, which may have a mark.
func (q *Queue) route(r *Record) (due int64, wanted bool) {
	if m, ok := q.findMark(r.Offset); ok {
		return m.due, m.kind == markDue
	}
	return r.routing(&q.config)
}

// endMarks deletes the marks that the cursor has passed. If they are too many, low stays below the cursor.
func (q *Queue) endMarks() {
	u, changes := &q.marks, q.changes.ops[kindMark]
	if len(changes) > 0 {
		u.to = 0
	}
	if u.low >= q.cursor {
		return
	}
	from, left := markKey(u.low), passedMarksMax
	u.low = Never
	pass := func(key, value []byte) bool {
		switch m := q.decodeMark(key, value); {
		case q.canceled[m.offset]:
		case m.offset >= q.cursor || left == 0:
			u.low = min(u.low, m.offset)
			return false
		default:
			q.set(key, nil)
			u.skips -= boolNumber(m.kind == markSkip)
		}
		return true
	}
	for _, op := range changes {
		if op.Value != nil {
			pass(op.Key, op.Value)
		}
	}
	q.scan(from, func(key, value []byte) bool {
		if q.changed(key) {
			return true
		}
		left = max(0, left-1)
		return pass(key, value)
	})
}
