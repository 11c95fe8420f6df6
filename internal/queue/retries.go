package queue

import (
	"bytes"

	"github.com/leatlog/leat/internal/base"
)

// indexKeysMax limits the keys that one step examines to rebuild the retryIndex.
const indexKeysMax = 8192

// retryIndex describes the index of the retrying items: those in the delayed list that have had an attempt. With it,
// they can be counted, listed and found among any number of scheduled items.
//
// Earlier versions neither read nor maintain the index. Its summary therefore has the sequence of its last step, and
// an index whose sequence is not the head's is rebuilt.
type retryIndex struct {
	count int64
	// from is nil if the index is complete. Otherwise it is the next key of the rebuild, which first deletes the old
	// entries and then reads the delayed list.
	from   []byte
	stored bool // the summary exists
}

func retryKey(offset base.Offset) []byte { return makeKey(kindRetry, int64(offset)) }

func (q *Queue) loadRetries() {
	value := q.get(makeKey(kindRetrySummary))
	q.retries.stored = value != nil
	if value != nil {
		d := newDecoder(value)
		sequence, count, from := d.number(), d.number(), d.bytes()
		if d.Done() && sequence == q.sequence && (from == nil || len(from) > 0 && (from[0] == kindRetry || from[0] == kindDelayed)) {
			q.retries.count, q.retries.from = count, from
			return
		}
	} else if q.lengths[delayedList] == 0 {
		return
	}
	q.retries.from = makeKey(kindRetry)
}

// Indexing reports, after End, that further steps are needed to count and list the retrying records. Requests need
// not wait for them.
func (q *Queue) Indexing() bool { return q.retries.from != nil }

// continueIndexing must precede the changes of a step, because it sees only stored keys.
func (q *Queue) continueIndexing() {
	x := &q.retries
	for left := indexKeysMax; x.from != nil && left > 0; {
		from := x.from
		x.from = nil
		if from[0] == kindRetry {
			x.from = makeKey(kindDelayed)
		}
		q.scan(from, func(key, value []byte) bool {
			left--
			if left < 0 {
				x.from = bytes.Clone(key)
			} else if key[0] == kindRetry {
				q.set(key, nil)
			} else if it, err := decodeItem(value); err != nil {
				q.fail(err)
			} else if it.deliveries > 0 {
				q.set(retryKey(it.offset), newValue(q.keyNumber(key)))
				x.count++
			}
			return left >= 0
		})
		q.set(makeKey(kindRetrySummary), nil) // makes the step a write; see endRetries
	}
}

// index follows the addition of an item to a list, or its removal.
func (q *Queue) index(key []byte, it *item, added bool) {
	x := &q.retries
	switch {
	case key[0] != kindDelayed || it.deliveries == 0:
	case x.from != nil && (x.from[0] == kindRetry || bytes.Compare(key, x.from) >= 0): // the rebuild has yet to reach it
	case added:
		q.set(retryKey(it.offset), newValue(q.keyNumber(key)))
		x.count++
	default:
		q.set(retryKey(it.offset), nil)
		x.count--
	}
}

// endRetries adds the summary to a step that writes. A queue without delayed items has none.
func (q *Queue) endRetries() {
	x, key := &q.retries, makeKey(kindRetrySummary)
	if q.lengths[delayedList] > 0 || x.from != nil {
		q.set(key, appendBytes(newValue(q.sequence, x.count), x.from))
		x.stored = true
	} else if x.stored {
		q.set(key, nil)
		x.stored = false
	}
}

// retryingKey returns the key in the delayed list to which an entry of the index refers.
func (q *Queue) retryingKey(offset base.Offset, entry []byte) []byte {
	d := newDecoder(entry)
	due := d.Varint()
	q.fail(d.end("index of retrying items"))
	return makeKey(kindDelayed, due, int64(offset))
}
