package queue

import (
	"bytes"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// DeleteRecords ensures that no record below an offset is acquired again, and removes those that wait;
// see Continues. An acquired record, and the line behind it, is removed when it would next be delivered.
func (q *Queue) DeleteRecords(before base.Offset) {
	if q.exists {
		q.deletedBefore = max(q.deletedBefore, before)
		q.skipTo(before)
		q.sweep = &sweep{}
	}
}

// dropDeleted finishes an item if DeleteRecords has deleted its record.
func (q *Queue) dropDeleted(it item) bool {
	if it.offset >= q.deletedBefore {
		return false
	}
	q.report.removed(it.offset, it.offset)
	q.finish(it)
	return true
}

// sweep is a pass over the lists, which are not sorted by offset, in search of deleted records.
type sweep struct {
	from    []byte // nil at the start
	dropped bool
}

// continueSweep must be the first operation of a step, because it sees only stored keys. Passes repeat while they
// find something, since the rest of a long line goes to the available list.
func (q *Queue) continueSweep() {
	s := q.sweep
	if s == nil {
		return
	}
	if s.from == nil {
		if q.firstCopy() >= q.deletedBefore {
			q.sweep = nil
			return
		}
		s.from = makeKey(kindAvailable)
	}
	q.fail(q.storage.Scan(s.from, makeKey(kindAvailable+lists), func(key, value []byte) bool {
		it, err := decodeItem(value)
		q.fail(err)
		q.work++
		if err == nil && q.dropDeleted(it) {
			q.unlist(key, &it)
			s.dropped = true
			q.dropDeletedReady()
		}
		if q.Full() {
			s.from = append(bytes.Clone(key), 0)
		}
		return !q.Full()
	}))
	switch {
	case q.Full():
	case s.dropped:
		*s = sweep{}
	default:
		q.sweep = nil
	}
}

// dropDeletedReady follows the line that a deleted record has just left.
func (q *Queue) dropDeletedReady() {
	for last := len(q.ready) - 1; last >= 0 && !q.Full() && q.dropDeleted(q.ready[last]); last = len(q.ready) - 1 {
		q.work++
		q.ready = slices.Delete(q.ready, last, last+1)
	}
}
