package store

import (
	"bytes"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

// KeyRange selects the rows with keys in [From, To). A nil To means no upper bound. Reverse selects
// descending order.
type KeyRange struct {
	From, To []byte
	Reverse  bool
}

// Contains reports whether key is in the range.
func (k KeyRange) Contains(key []byte) bool {
	return bytes.Compare(key, k.From) >= 0 && (k.To == nil || bytes.Compare(key, k.To) < 0)
}

// Through returns the part of k that a scan has read once it has returned key. It copies key.
func (k KeyRange) Through(key []byte) KeyRange {
	if k.Reverse {
		return k.endingAt(bytes.Clone(key))
	}
	return k.endingAt(append(bytes.Clone(key), 0))
}

// Compare compares two keys in the order of the range.
func (k KeyRange) Compare(a, b []byte) int {
	if k.Reverse {
		return bytes.Compare(b, a)
	}
	return bytes.Compare(a, b)
}

// empty reports whether the range contains no key.
func (k KeyRange) empty() bool { return !k.Contains(k.From) }

// edges returns the bounds of [from, to) in the order in which a scan of k reaches them.
func (k KeyRange) edges(from, to []byte) (near, far []byte) {
	if k.Reverse {
		return to, from
	}
	return from, to
}

// endingAt returns the part of the range that a scan visits before it reaches a bound.
func (k KeyRange) endingAt(bound []byte) KeyRange {
	if k.Reverse {
		k.From = bound
	} else {
		k.To = bound
	}
	return k
}

// startingAt returns the part of the range that a scan visits once it has reached a bound.
func (k KeyRange) startingAt(bound []byte) KeyRange {
	if k.Reverse {
		k.To = bound
	} else {
		k.From = bound
	}
	return k
}

func (k KeyRange) clone() KeyRange {
	return KeyRange{From: bytes.Clone(k.From), To: bytes.Clone(k.To), Reverse: k.Reverse}
}

// stored converts a range of a partition's row keys to a range of Pebble keys, which is bounded.
func (k KeyRange) stored(p base.PartitionID) KeyRange {
	to := append(keys.Partition(keys.KindRows, p), keys.RowCommitted+1)
	if k.To != nil {
		to = keys.AppendRow(nil, p, k.To)
	}
	return KeyRange{From: keys.AppendRow(nil, p, k.From), To: to, Reverse: k.Reverse}
}
