package store

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"github.com/leatlog/leat/internal/base"
)

const (
	// keySlotBytes is the size of one keyMap slot.
	keySlotBytes = 16 + 8
	// keyMapMinSlots is the minimum size of a keyMap, regardless of the memory limit.
	keyMapMinSlots = 64
)

// keyHash is the first 128 bits of the SHA-256 of a record key. A collision would lose a record, so
// the hash must be collision-resistant.
type keyHash [16]byte

func hashKey(key []byte) keyHash {
	sum := sha256.Sum256(key)
	return keyHash(sum[:16])
}

// keyMap is a fixed-size hash table that maps each key to the offset of its last record.
//
// Invariants: len(hashes) == len(offsets); used slots have an offset >= 0, empty ones -1; used <=
// limit < len(offsets), so that probing terminates.
type keyMap struct {
	hashes  []keyHash
	offsets []base.Offset
	used    int
	limit   int
}

// newKeyMap returns a map for the given number of keys, or for as many as fit in about limitBytes.
func newKeyMap(keys uint64, limitBytes int64) *keyMap {
	// A third of the slots stays empty, to keep probe sequences short.
	slots := max(keyMapMinSlots, limitBytes/keySlotBytes)
	if keys < uint64(slots)*2/3 {
		slots = max(keyMapMinSlots, int64(keys+keys/2)+1)
	}
	m := &keyMap{}
	m.alloc(int(slots))
	return m
}

func (m *keyMap) alloc(slots int) {
	m.hashes = make([]keyHash, slots)
	m.offsets = make([]base.Offset, slots)
	for i := range m.offsets {
		m.offsets[i] = -1
	}
	m.used, m.limit = 0, slots*2/3
}

// hasCapacity reports whether n more keys fit.
func (m *keyMap) hasCapacity(n int32) bool { return m.used+int(n) <= m.limit }

// grow replaces the table with an empty one that fits n keys.
func (m *keyMap) grow(n int32) { m.alloc(max(keyMapMinSlots, int(n)*3/2+2)) }

// slot returns the slot that holds h, or where h would be inserted.
func (m *keyMap) slot(h *keyHash) int {
	n := uint64(len(m.offsets))
	i, _ := bits.Mul64(binary.LittleEndian.Uint64(h[:]), n)
	for m.offsets[i] >= 0 && m.hashes[i] != *h {
		if i++; i == n {
			i = 0
		}
	}
	return int(i)
}

// put sets the offset of the key's last record.
func (m *keyMap) put(h keyHash, at base.Offset) {
	i := m.slot(&h)
	if m.offsets[i] < 0 {
		m.hashes[i] = h
		m.used++
	}
	m.offsets[i] = at
}

// get returns the offset of the key's last record, or -1.
func (m *keyMap) get(h keyHash) base.Offset { return m.offsets[m.slot(&h)] }
