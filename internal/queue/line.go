package queue

import (
	"bytes"
	"encoding/binary"
)

// cachedLinesMax limits the lines that a Queue keeps in memory. While all fit, none is read from storage.
const cachedLinesMax = 16384

// line is the range [first, end) of the numbers of the items that wait for an unfinished record with
// the same key. It is stored from when an item waits or that record leaves its lock, until the key has no
// unfinished record. Most records are accepted before either happens.
type line struct{ first, end int64 }

// lineKeyBytes is the length of a line's key. The keys of its items are longer.
const lineKeyBytes = 1 + 16

func lineKey(it *item) []byte { return append([]byte{kindLine}, it.hash[:]...) }

func lineItemKey(it *item, number int64) []byte {
	return binary.BigEndian.AppendUint64(lineKey(it), uint64(number))
}

func decodeLine(value []byte) (line, error) {
	d := newDecoder(value)
	l := line{d.number(), d.number()}
	return l, d.end("line")
}

// line returns the stored line of an item's key, if there is one.
func (q *Queue) line(it *item) (l line, ok bool) {
	l, ok = q.lines[it.hash]
	if ok || int64(len(q.lines)) == q.numLines {
		return l, ok
	}
	value := q.get(lineKey(it))
	if value == nil {
		return line{}, false
	}
	l, err := decodeLine(value)
	q.fail(err)
	return l, true
}

// setLine stores a line. stored reports whether it replaces one.
func (q *Queue) setLine(it *item, l line, stored bool) {
	if !stored {
		q.numLines++
	}
	q.set(lineKey(it), newValue(l.first, l.end))
	if q.lines == nil {
		q.lines = make(map[[16]byte]line)
	}
	delete(q.lines, it.hash)
	if len(q.lines) < cachedLinesMax {
		q.lines[it.hash] = l
	}
}

// joinLine reports whether an item may be delivered now, which the caller must then do. Otherwise the item
// waits in its key's line. r is its record, and may be nil if the item has a copy.
func (q *Queue) joinLine(it *item, r *Record) bool {
	if it.flags&(flagOrdered|flagInLine) != flagOrdered {
		return true
	}
	it.flags |= flagInLine
	l, stored := q.line(it)
	if _, locked := q.lockedKeys[it.hash]; !stored && !locked {
		return true
	}
	if it.flags&flagCopied == 0 {
		q.copyRecord(it, r)
	}
	q.set(lineItemKey(it, l.end), it.encode())
	q.setLine(it, line{l.first, l.end + 1}, stored)
	q.inLines++
	return false
}

// keepLine keeps the later records of a key waiting for an item that has left its lock unfinished.
func (q *Queue) keepLine(it *item) {
	if it.flags&flagInLine != 0 {
		if _, stored := q.line(it); !stored {
			q.setLine(it, line{}, false)
		}
	}
}

// leaveLine makes the next record with an item's key deliverable.
func (q *Queue) leaveLine(it *item) {
	if it.flags&flagInLine == 0 {
		return
	}
	l, stored := q.line(it)
	if !stored {
		return
	}
	if l.first == l.end {
		q.numLines--
		q.set(lineKey(it), nil)
		delete(q.lines, it.hash)
		return
	}
	nextKey := lineItemKey(it, l.first)
	next, err := decodeItem(q.get(nextKey))
	q.fail(err)
	q.set(nextKey, nil)
	q.setLine(it, line{l.first + 1, l.end}, true)
	q.inLines--
	if q.canceled[next.offset] {
		q.finish(next)
	} else {
		q.ready = append(q.ready, next)
	}
}

// removeFirst finishes the item with a key in a line, if only canceled items precede it. It finishes those in any case.
func (q *Queue) removeFirst(key []byte, it *item) bool {
	l, _ := q.line(it)
	for l.first < l.end && q.err == nil {
		firstKey := lineItemKey(it, l.first)
		first, err := decodeItem(q.get(firstKey))
		found := bytes.Equal(firstKey, key)
		q.fail(err)
		if !found && !q.canceled[first.offset] {
			break
		}
		l.first++
		q.inLines--
		q.set(firstKey, nil)
		q.setLine(it, l, true)
		first.flags &^= flagInLine // the line keeps waiting for the same record
		q.finish(first)
		if found {
			return true
		}
	}
	return false
}
