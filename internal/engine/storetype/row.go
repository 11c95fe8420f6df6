package storetype

import (
	"bytes"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Row is the latest value of a key. The holder of a Row owns its slices.
type Row struct {
	Key, Value []byte // Value is never nil
	Headers    []recordbatch.RecordHeader
	Offset     base.Offset
	Timestamp  int64 // Unix milliseconds
}

// Clone returns a copy that shares no bytes with r.
func (r Row) Clone() Row {
	r.Key, r.Value, r.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = bytes.Clone(r.Headers[i].Value)
	}
	return r
}

// RowViewMax is the lifetime of a RowView, during which the database must retain overwritten and
// deleted data.
const RowViewMax = 5 * time.Minute

// KeyRange selects the rows with keys in [From, To). A nil To means no upper bound. Reverse selects
// descending order.
type KeyRange struct {
	From, To []byte
	Reverse  bool
	// Wanted is about how many rows the reader will take, or 0 if that is unknown. It only sizes the local store's first page.
	Wanted int
}

// Contains reports whether key is in the range.
func (k KeyRange) Contains(key []byte) bool {
	return bytes.Compare(key, k.From) >= 0 && (k.To == nil || bytes.Compare(key, k.To) < 0)
}

// Through returns the part of k that a scan has read once it has returned key. It copies key.
func (k KeyRange) Through(key []byte) KeyRange {
	if k.Reverse {
		return k.EndingAt(bytes.Clone(key))
	}
	return k.EndingAt(append(bytes.Clone(key), 0))
}

// Compare compares two keys in the order of the range.
func (k KeyRange) Compare(a, b []byte) int {
	if k.Reverse {
		return bytes.Compare(b, a)
	}
	return bytes.Compare(a, b)
}

// Empty reports whether the range contains no key.
func (k KeyRange) Empty() bool { return !k.Contains(k.From) }

// Edges returns the bounds of [from, to) in the order in which a scan of k reaches them.
func (k KeyRange) Edges(from, to []byte) (near, far []byte) {
	if k.Reverse {
		return to, from
	}
	return from, to
}

// EndingAt returns the part of the range that a scan visits before it reaches a bound.
func (k KeyRange) EndingAt(bound []byte) KeyRange {
	if k.Reverse {
		k.From = bound
	} else {
		k.To = bound
	}
	return k
}

// StartingAt returns the part of the range that a scan visits once it has reached a bound.
func (k KeyRange) StartingAt(bound []byte) KeyRange {
	if k.Reverse {
		k.To = bound
	} else {
		k.From = bound
	}
	return k
}

func (k KeyRange) Clone() KeyRange {
	return KeyRange{From: bytes.Clone(k.From), To: bytes.Clone(k.To), Reverse: k.Reverse}
}

// MergeKeyRanges returns the union of ranges as disjoint, non-empty ranges in ascending order. It
// reuses the slice.
func MergeKeyRanges(ranges []KeyRange) []KeyRange {
	slices.SortFunc(ranges, func(a, b KeyRange) int { return bytes.Compare(a.From, b.From) })
	out := ranges[:0]
	for _, k := range ranges {
		last := len(out) - 1
		switch {
		case k.To != nil && bytes.Compare(k.From, k.To) >= 0:
		case last < 0 || out[last].To != nil && bytes.Compare(out[last].To, k.From) < 0:
			out = append(out, KeyRange{From: k.From, To: k.To})
		case out[last].To != nil && (k.To == nil || bytes.Compare(k.To, out[last].To) > 0):
			out[last].To = k.To
		}
	}
	return out
}
