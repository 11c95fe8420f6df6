package queue

import "encoding/binary"

// line is the range [first, end) of the numbers of the items that wait for an unfinished record with
// the same key. It is stored for as long as there is such a record.
type line struct{ first, end int64 }

func lineKey(it *item) []byte { return append([]byte{kindLine}, it.hash[:]...) }

func lineItemKey(it *item, number int64) []byte {
	return binary.BigEndian.AppendUint64(lineKey(it), uint64(number))
}

func decodeLine(value []byte) (line, error) {
	d := newDecoder(value)
	l := line{d.number(), d.number()}
	return l, d.end("line")
}

// joinLine reports whether an item may be delivered now. Otherwise the item waits in its key's line. r
// is its record, and may be nil if the item has a copy.
func (q *Queue) joinLine(it *item, r *Record) bool {
	if it.flags&(flagOrdered|flagInLine) != flagOrdered {
		return true
	}
	it.flags |= flagInLine
	key := lineKey(it)
	value := q.get(key)
	if value == nil {
		q.set(key, newValue(0, 0))
		return true
	}
	l, err := decodeLine(value)
	q.fail(err)
	if it.flags&flagCopied == 0 {
		q.copyRecord(it, r)
	}
	q.set(lineItemKey(it, l.end), it.encode())
	q.set(key, newValue(l.first, l.end+1))
	q.inLines++
	return false
}

// leaveLine makes the next record with an item's key deliverable.
func (q *Queue) leaveLine(it *item) {
	if it.flags&flagInLine == 0 {
		return
	}
	key := lineKey(it)
	l, err := decodeLine(q.get(key))
	q.fail(err)
	if l.first == l.end {
		q.set(key, nil)
		return
	}
	nextKey := lineItemKey(it, l.first)
	next, err := decodeItem(q.get(nextKey))
	q.fail(err)
	q.set(nextKey, nil)
	q.set(key, newValue(l.first+1, l.end))
	q.inLines--
	q.ready = append(q.ready, next)
}
