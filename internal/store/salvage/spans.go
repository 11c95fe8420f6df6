package salvage

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/store/keys"
)

// span is the keys in [from, to).
type span struct{ from, to []byte }

// everything has all keys of a store.
var everything = span{[]byte{}, []byte{keys.Kinds}}

// kindSpan returns all keys of a kind.
func kindSpan(kind byte) span { return span{[]byte{kind}, []byte{kind + 1}} }

// ownerSpan returns the keys of a kind that begin with the number of a partition, a shard or a value log file.
func ownerSpan[ID ~uint64](kind byte, id ID) span {
	if id == math.MaxUint64 {
		return span{ownerKey(kind, id), []byte{kind + 1}}
	}
	return span{ownerKey(kind, id), ownerKey(kind, id+1)}
}

func ownerKey[ID ~uint64](kind byte, id ID) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, uint64(id))
}

// ownerOf returns the number that follows the kind of a key.
func ownerOf[ID ~uint64](key []byte) ID { return ID(numberAt(key, 1)) }

// numberAt returns the eight bytes of a key at an index, with zeros for those that it lacks.
func numberAt(key []byte, at int) uint64 {
	var b [8]byte
	copy(b[:], key[min(at, len(key)):])
	return binary.BigEndian.Uint64(b[:])
}

// after returns the first key after a key.
func after(key []byte) []byte { return append(slices.Clip(key), 0) }

func (s span) empty() bool { return bytes.Compare(s.from, s.to) >= 0 }

func (s span) contains(key []byte) bool {
	return bytes.Compare(s.from, key) <= 0 && bytes.Compare(key, s.to) < 0
}

// asKind returns the corresponding keys of another kind. s must be within one kind.
func (s span) asKind(kind byte) span {
	to := []byte{kind + 1}
	if s.to[0] == s.from[0] {
		to = append([]byte{kind}, s.to[1:]...)
	}
	return span{append([]byte{kind}, s.from[1:]...), to}
}

// owners returns the first and the last number that a key of s can begin with. s must be within one kind.
func (s span) owners() (first, last uint64) {
	first, last = numberAt(s.from, 1), numberAt(s.to, 1)
	switch {
	case s.to[0] != s.from[0]:
		last = math.MaxUint64
	case len(s.to) <= keys.PartitionLen && last > first:
		last-- // s ends before all keys with that number
	}
	return first, last
}

type spans []span

// within returns the parts that are within bounds.
func (all spans) within(bounds span) (out spans) {
	for _, s := range all {
		s = span{slices.MaxFunc([][]byte{s.from, bounds.from}, bytes.Compare), slices.MinFunc([][]byte{s.to, bounds.to}, bytes.Compare)}
		if !s.empty() {
			out = append(out, s)
		}
	}
	return out
}

// merged returns the same keys as sorted spans that do not touch each other.
func (all spans) merged() (out spans) {
	for _, s := range slices.SortedFunc(slices.Values(all), func(a, b span) int { return bytes.Compare(a.from, b.from) }) {
		if n := len(out) - 1; n < 0 || bytes.Compare(out[n].to, s.from) < 0 {
			out = append(out, s)
		} else if bytes.Compare(out[n].to, s.to) < 0 {
			out[n].to = s.to
		}
	}
	return out
}

// contains reports whether merged spans have a key.
func (all spans) contains(key []byte) bool {
	i, _ := slices.BinarySearchFunc(all, key, func(s span, key []byte) int { return bytes.Compare(s.to, after(key)) })
	return i < len(all) && all[i].contains(key)
}
