package queue

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// Storage reads the keys of one share partition. It reflects every Write that has succeeded.
type Storage interface {
	// Get returns a key's value, or nil if there is none. The Queue retains the value.
	Get(key []byte) ([]byte, error)
	// Scan calls fn for the keys in [from, to) in ascending order, until fn returns false. fn does
	// not retain its arguments, and may call Get.
	Scan(from, to []byte, fn func(key, value []byte) bool) error
	// Lookup calls fn with a function like Get for the keys in [from, to), which is faster if they are close
	// to each other. fn may call Get and Scan.
	Lookup(from, to []byte, fn func(get func(key []byte) ([]byte, error))) error
}

// Log reads the partition's records.
type Log interface {
	// Bounds returns the log start offset, and the high watermark or, for read_committed, the last
	// stable offset.
	Bounds() (start, end base.Offset)
	// Read calls fn for the records from an offset on, without markers and, for read_committed,
	// aborted records. It returns the offset of the record for which fn returned false, or else the
	// offset at which to continue, which is above from unless from is at the end. The bytes of a
	// record must stay valid, except in Describe and Backlog. Consecutive calls often read the same batch.
	Read(from base.Offset, fn func(r *Record) bool) (next base.Offset, err error)
	// RecordsFrom returns the log start offset, or the first of the deleted transaction markers that precede it.
	RecordsFrom() base.Offset
	// Compaction reports whether the topic is compacted. If so, compaction has seen the records below compactedTo, and
	// has removed no tombstone from intactFrom on. intactFrom advances before a tombstone disappears from Read.
	Compaction() (compactedTo, intactFrom base.Offset, compacts bool)
}

// Write is the atomic change that a step makes. A Write without Ops need not be stored.
type Write struct {
	// Sequence must equal the result of SequenceOf for the stored head, or the Write is rejected,
	// unless it is AnySequence.
	Sequence uint64
	// Clear deletes all keys of the share partition before Ops are applied.
	Clear bool
	Ops   []Op // in key order
	// Holds lists the holds that Ops create.
	Holds []Hold
}

// AnySequence is the Write.Sequence of Discard. The store must not read the head, which may be corrupt.
const AnySequence = math.MaxInt64

// Op sets a key, or deletes it if Value is nil.
type Op struct{ Key, Value []byte }

const (
	kindHead byte = iota
	kindLock
	kindCopy
	kindAvailable
	kindSuspect
	kindDelayed
	kindDead
	kindLine
	kindHold
	kindReceipt
	kindRetry
	kindRetrySummary
	kindMark
	kindActions
	kindTombstones
	kinds
)

// HeadKey returns the key of the head, which every Write sets.
func HeadKey() []byte { return makeKey(kindHead) }

// HoldKey returns the key of a hold.
func HoldKey(id int64) []byte { return makeKey(kindHold, id) }

// HoldID is the inverse of HoldKey. It returns 0, which no hold has, for a malformed key.
func HoldID(key []byte) int64 {
	if len(key) != 1+8 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(key[1:]))
}

// HoldKeys returns the range [from, to) of the keys of all holds.
func HoldKeys() (from, to []byte) { return makeKey(kindHold), makeKey(kindHold + 1) }

// CopyKeys returns the range [from, to) of the keys of all copies, which are mostly added in key order.
func CopyKeys() (from, to []byte) { return makeKey(kindCopy), makeKey(kindCopy + 1) }

// CopyKeysBelow is CopyKeys for the records below an offset.
func CopyKeysBelow(offset base.Offset) (from, to []byte) { return makeKey(kindCopy), copyKey(offset) }

// KeysEnd returns a key above all keys of a share partition.
func KeysEnd() []byte { return []byte{0xff} }

// ReceiptKey returns the key to which a commit moves a hold.
func ReceiptKey(id int64) []byte { return makeKey(kindReceipt, id) }

// ReceiptKeys returns the range [from, to) of the keys of all receipts.
func ReceiptKeys() (from, to []byte) { return makeKey(kindReceipt), makeKey(kindReceipt + 1) }

func makeKey(kind byte, numbers ...int64) []byte {
	k := append(make([]byte, 0, 1+8*len(numbers)), kind)
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, uint64(n))
	}
	return k
}

// keyNumber returns the first number of a key.
func (q *Queue) keyNumber(key []byte) int64 {
	if len(key) < 1+8 {
		q.fail(corrupt("key"))
		return 0
	}
	return int64(binary.BigEndian.Uint64(key[1:]))
}

// get returns a key's value, including the changes of this step.
func (q *Queue) get(key []byte) []byte {
	if i, ok := q.changes.index[string(key)]; ok {
		return q.changes.ops[key[0]][i].Value
	}
	if q.cleared {
		return nil
	}
	get := q.getCopy
	if get == nil || key[0] != kindCopy {
		get = q.storage.Get
	}
	v, err := get(key)
	q.fail(err)
	return v
}

// changed reports whether this step has set or deleted a key.
func (q *Queue) changed(key []byte) bool {
	_, ok := q.changes.index[string(key)]
	return ok
}

// withCopies runs fn, which reads many copies. Separate reads would each search the whole database.
func (q *Queue) withCopies(fn func()) {
	from, to := CopyKeys()
	q.fail(q.storage.Lookup(from, to, func(get func([]byte) ([]byte, error)) {
		q.getCopy = get
		fn()
	}))
	q.getCopy = nil
}

// set changes a key in this step, and retains value. A nil value deletes it.
func (q *Queue) set(key, value []byte) {
	q.bytes += len(key) + len(value)
	c := &q.changes
	ops := &c.ops[key[0]]
	if i, ok := c.index[string(key)]; ok {
		(*ops)[i].Value = value
		return
	}
	if c.index == nil {
		c.index = make(map[string]int, c.expected)
	}
	c.index[string(key)] = len(*ops)
	*ops = append(*ops, Op{bytes.Clone(key), value})
}

// changes are the Ops of a step. They are kept by kind, where they mostly arrive in key order.
type changes struct {
	ops      [kinds][]Op
	index    map[string]int // in the Ops of the key's kind
	expected int            // the number of Ops in the previous step
}

// take removes the Ops, and returns them in key order.
func (c *changes) take() []Op {
	for _, ops := range c.ops {
		slices.SortFunc(ops, func(a, b Op) int { return bytes.Compare(a.Key, b.Key) })
	}
	all := slices.Concat(c.ops[:]...)
	*c = changes{expected: len(all)}
	return all
}

// scan reads the stored keys of from's kind, without the changes of this step.
func (q *Queue) scan(from []byte, fn func(key, value []byte) bool) {
	if !q.cleared {
		q.fail(q.storage.Scan(from, []byte{from[0] + 1}, func(k, v []byte) bool { return fn(k, v) && q.err == nil }))
	}
}
