package keymap

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/leatlog/leat/internal/base"
)

const (
	// EntryBytes is the size of a slot of the table. A spilled key takes about as much.
	EntryBytes = 16 + 8
	// minSlots is the minimum size of the table, regardless of the memory limit.
	minSlots = 64
)

// Hash is the first 128 bits of the SHA-256 of a record key. A collision would lose a record, so
// the hash must be collision-resistant.
type Hash [16]byte

// HashKey returns the hash of a record key.
func HashKey(key []byte) Hash {
	sum := sha256.Sum256(key)
	return Hash(sum[:16])
}

// entry is a key's hash and the offset of its last record. In a run of offsets, hi is the offset
// and the other fields are zero.
type entry struct {
	hi, lo uint64
	next   base.Offset // the offset plus 1, so that the zero value is an empty slot
}

func newEntry(key []byte, at base.Offset) entry {
	h := HashKey(key)
	return entry{binary.BigEndian.Uint64(h[:8]), binary.BigEndian.Uint64(h[8:]), at + 1}
}

func compareEntries(a, b entry) int {
	if a.hi != b.hi {
		return cmp.Compare(a.hi, b.hi)
	}
	return cmp.Compare(a.lo, b.lo)
}

// Map finds the last record of each key. Call Reserve and Put, and Spill if Reserve fails; then Merge;
// then Superseded; and finally Close. After an error, only Close may be called. A Map is not safe for
// concurrent use.
type Map struct {
	slots    []entry // a third stays empty, to keep probe sequences short
	used     int
	slotsMax int

	layout  layout
	keys    *runFile // from the first Spill until Merge
	offsets *runFile // from Merge on, if the Map has spilled
	last    *merger  // over offsets
	head    entry    // the last offset that was taken from last
}

// New returns a Map that expects at most the given number of keys. Its table takes up to limitBytes,
// and a merge up to a quarter as much again. create is called for each temporary file.
func New(keys, limitBytes int64, create func() (File, error)) *Map {
	m := &Map{slotsMax: int(max(minSlots, min(limitBytes, math.MaxInt)/EntryBytes)), layout: newLayout(limitBytes, create)}
	m.resize(min(m.slotsMax, slotsFor(int(min(keys, int64(m.slotsMax))))))
	return m
}

func slotsFor(keys int) int { return max(minSlots, keys+keys/2+2) }

func (m *Map) resize(slots int) {
	old := m.slots
	m.slots = make([]entry, slots)
	for _, e := range old {
		if e.next > 0 {
			*m.slot(e) = e
		}
	}
}

// slot returns the slot that holds the hash of e, or where it would be inserted.
func (m *Map) slot(e entry) *entry {
	n := uint64(len(m.slots))
	for i, _ := bits.Mul64(e.hi, n); ; {
		if s := &m.slots[i]; s.next == 0 || s.hi == e.hi && s.lo == e.lo {
			return s
		}
		i++
		if i == n {
			i = 0
		}
	}
}

// Len returns the number of keys in the table.
func (m *Map) Len() int { return m.used }

// Reserve reports whether the table has capacity for n more keys. It succeeds for an empty table, which
// grows beyond the memory limit if necessary.
func (m *Map) Reserve(n int32) bool {
	need := slotsFor(m.used + int(n))
	if need <= len(m.slots) {
		return true
	}
	if need > m.slotsMax && m.used > 0 {
		return false
	}
	m.resize(max(need, min(m.slotsMax, 2*len(m.slots))))
	return true
}

// Put adds a record, for which capacity must be reserved. Records may be added in any order, and more
// than once.
func (m *Map) Put(key []byte, at base.Offset) {
	e := newEntry(key, at)
	s := m.slot(e)
	if s.next == 0 {
		m.used++
	}
	if e.next > s.next {
		*s = e
	}
}

// Spill moves the table's keys to a temporary file. The error matches ErrSpill.
func (m *Map) Spill() (err error) {
	if m.keys == nil {
		m.keys, err = m.layout.newFile(true)
		if err != nil {
			return err
		}
	}
	run := m.slots[:0]
	for _, e := range m.slots {
		if e.next > 0 {
			run = append(run, e)
		}
	}
	err = m.keys.writeRun(run)
	clear(m.slots)
	m.used = 0
	return err
}

// Spilled reports whether Spill was called.
func (m *Map) Spilled() bool { return m.keys != nil || m.offsets != nil }

// Merge prepares a Map that has spilled for Superseded, and frees its table. It calls pause regularly,
// and returns pause's error or one that matches ErrSpill.
func (m *Map) Merge(pause func() error) (err error) {
	if m.keys == nil {
		return nil
	}
	if err := m.Spill(); err != nil {
		return err
	}
	if err := m.keys.reduce(pause); err != nil {
		return err
	}
	m.offsets, err = m.layout.newFile(false)
	if err != nil {
		return err
	}
	run := m.slots[:0]
	m.slots = nil
	err = m.keys.each(0, m.keys.runs(), pause, func(e entry) (err error) {
		if len(run) == cap(run) {
			err, run = m.offsets.writeRun(run), run[:0]
		}
		run = append(run, entry{hi: uint64(e.next - 1)})
		return err
	})
	if err != nil {
		return err
	}
	if err := errors.Join(m.offsets.writeRun(run), m.keys.close()); err != nil {
		return err
	}
	if err := m.offsets.reduce(pause); err != nil {
		return err
	}
	m.last, err = m.offsets.merge(0, m.offsets.runs())
	if err != nil {
		return err
	}
	m.head, err = m.last.next(pause)
	return err
}

// SkipTo passes the offsets below at, whose records Superseded may then report as superseded. Unlike
// Superseded, it calls pause regularly.
func (m *Map) SkipTo(at base.Offset, pause func() error) (err error) {
	for m.last != nil && err == nil && m.head.hi < uint64(at) {
		m.head, err = m.last.next(pause)
	}
	return err
}

// Superseded reports whether a record with the same key and a higher offset was added. If the Map has
// spilled, the record itself must have been added, and offsets must ascend from call to call. The error
// matches ErrSpill.
func (m *Map) Superseded(key []byte, at base.Offset) (bool, error) {
	if m.last == nil {
		e := newEntry(key, at)
		return m.slot(e).next > e.next, nil
	}
	if err := m.SkipTo(at, nil); err != nil {
		return false, err
	}
	return m.head.hi != uint64(at), nil
}

// Close removes the temporary files. The error matches ErrSpill.
func (m *Map) Close() error { return errors.Join(m.keys.close(), m.offsets.close()) }
