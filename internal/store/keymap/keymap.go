// Package keymap hashes record keys, and maps the hashes to offsets in bounded memory for log
// compaction.
package keymap

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"github.com/leatlog/leat/internal/base"
)

const (
	// slotBytes is the size of one Map slot.
	slotBytes = 16 + 8
	// minSlots is the minimum size of a Map, regardless of the memory limit.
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

// Map is a fixed-size hash table that maps each key to the offset of its last record.
//
// Invariants: len(hashes) == len(offsets); used slots have an offset >= 0, empty ones -1; used <=
// limit < len(offsets), so that probing terminates.
type Map struct {
	hashes  []Hash
	offsets []base.Offset
	used    int
	limit   int
}

// New returns a map for the given number of keys, or for as many as fit in about limitBytes.
func New(keys uint64, limitBytes int64) *Map {
	// A third of the slots stays empty, to keep probe sequences short.
	slots := max(minSlots, limitBytes/slotBytes)
	if keys < uint64(slots)*2/3 {
		slots = max(minSlots, int64(keys+keys/2)+1)
	}
	m := &Map{}
	m.alloc(int(slots))
	return m
}

func (m *Map) alloc(slots int) {
	m.hashes = make([]Hash, slots)
	m.offsets = make([]base.Offset, slots)
	for i := range m.offsets {
		m.offsets[i] = -1
	}
	m.used, m.limit = 0, slots*2/3
}

// Len returns the number of keys.
func (m *Map) Len() int { return m.used }

// HasCapacity reports whether n more keys fit.
func (m *Map) HasCapacity(n int32) bool { return m.used+int(n) <= m.limit }

// Grow replaces the table with an empty one that fits n keys.
func (m *Map) Grow(n int32) { m.alloc(max(minSlots, int(n)*3/2+2)) }

// slot returns the slot that holds h, or where h would be inserted.
func (m *Map) slot(h *Hash) int {
	n := uint64(len(m.offsets))
	i, _ := bits.Mul64(binary.LittleEndian.Uint64(h[:]), n)
	for m.offsets[i] >= 0 && m.hashes[i] != *h {
		if i++; i == n {
			i = 0
		}
	}
	return int(i)
}

// Put sets the offset of the key's last record.
func (m *Map) Put(h Hash, at base.Offset) {
	i := m.slot(&h)
	if m.offsets[i] < 0 {
		m.hashes[i] = h
		m.used++
	}
	m.offsets[i] = at
}

// Get returns the offset of the key's last record, or -1.
func (m *Map) Get(h Hash) base.Offset { return m.offsets[m.slot(&h)] }
