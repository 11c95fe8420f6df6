package queue

import (
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// MarksMax limits the marks of a share partition, which are all in memory.
const MarksMax = 10_000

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
	markCanceled        // the item is finished when its turn in the line comes, or it leaves its lock
)

func markKey(offset base.Offset) []byte { return makeKey(kindMark, int64(offset)) }

func (q *Queue) loadMark(key, value []byte) bool {
	d := newDecoder(value)
	m := mark{base.Offset(q.keyNumber(key)), d.number(), d.number()}
	q.fail(d.end("mark"))
	if l, _ := q.lockOf(m.offset); m.kind == markCanceled && l == nil && q.get(copyKey(m.offset)) == nil { // an earlier version has finished it
		m.kind = markSkip
	}
	q.rememberMark(m)
	return true
}

// setMark adds or replaces a mark. It returns false if there are too many, except at the cursor, where a mark releases
// those that follow.
func (q *Queue) setMark(m mark) bool {
	if _, ok := q.findMark(m.offset); !ok && m.offset != q.cursor && len(q.marks)+len(q.canceled) >= MarksMax {
		return false
	}
	q.set(markKey(m.offset), newValue(m.kind, m.due))
	q.rememberMark(m)
	return true
}

func (q *Queue) rememberMark(m mark) {
	if m.kind == markCanceled {
		if q.canceled == nil {
			q.canceled = make(map[base.Offset]bool)
		}
		q.canceled[m.offset] = true
	} else if i, ok := q.findMark(m.offset); ok {
		q.marks[i] = m
	} else {
		q.marks = slices.Insert(q.marks, i, m)
	}
}

func (q *Queue) findMark(offset base.Offset) (i int, ok bool) {
	return slices.BinarySearchFunc(q.marks, offset, func(m mark, offset base.Offset) int { return cmp.Compare(m.offset, offset) })
}

// route is Record.routing for an unread record, which may have a mark.
func (q *Queue) route(r *Record) (due int64, wanted bool) {
	if len(q.marks) > 0 {
		if i, ok := q.findMark(r.Offset); ok {
			return q.marks[i].due, q.marks[i].kind == markDue
		}
	}
	return r.routing(&q.config)
}

// endMarks deletes the marks that the cursor has passed.
func (q *Queue) endMarks() {
	for ; len(q.marks) > 0 && q.marks[0].offset < q.cursor; q.marks = q.marks[1:] {
		q.set(markKey(q.marks[0].offset), nil)
	}
}

// skipped returns the number of unread records that the cursor will pass over.
func (q *Queue) skipped() (n int64) {
	for _, m := range q.marks {
		if m.kind == markSkip {
			n++
		}
	}
	return n
}
