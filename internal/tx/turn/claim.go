package turn

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// The bounds of a merged claim. Beyond them, a claim covers more rows than it needs.
const (
	// spansMax is the number of spans beyond which a claim has only two per partition.
	spansMax = 256
	// keyBytesMax is the length of the key prefix that a span distinguishes.
	keyBytesMax = 256
)

// Claim is the set of rows that a transaction reads or writes.
type Claim []Span

// Span is the keys in [From, To) of a partition. A nil To is unbounded.
type Span struct {
	Partition base.PartitionID `json:"partition"`
	From      []byte           `json:"from"`
	To        []byte           `json:"to"`
	Write     bool             `json:"write,omitempty"`
}

// Row returns the span of one key, which it copies.
func Row(partition base.PartitionID, key []byte, write bool) Span {
	to := append(slices.Clip(key), 0)
	return Span{partition, to[:len(key)], to, write}
}

// Conflicts reports whether one claim writes a row that the other reads or writes.
func (c Claim) Conflicts(other Claim) bool {
	for i := range c {
		for j := range other {
			a, b := &c[i], &other[j]
			if a.Partition == b.Partition && (a.Write || b.Write) && compareEnds(a.To, b.From, false) > 0 && compareEnds(b.To, a.From, false) > 0 {
				return true
			}
		}
	}
	return false
}

// Covers reports whether each span of other lies within a span of c, which is a write if that span is.
// Whatever conflicts with other then conflicts with c.
func (c Claim) Covers(other Claim) bool {
	for _, b := range other {
		if !slices.ContainsFunc(c, func(a Span) bool {
			return a.Partition == b.Partition && (a.Write || !b.Write) && bytes.Compare(a.From, b.From) <= 0 && compareEnds(a.To, b.To, true) >= 0
		}) {
			return false
		}
	}
	return true
}

// compareEnds compares the upper bound to with key, which is an upper bound too if isEnd is set.
func compareEnds(to, key []byte, isEnd bool) int {
	switch open := isEnd && key == nil; {
	case to == nil && open:
		return 0
	case to == nil:
		return 1
	case open:
		return -1
	}
	return bytes.Compare(to, key)
}

// Merge returns a claim of bounded size that covers c and other. It modifies neither.
func (c Claim) Merge(other Claim) Claim {
	all := slices.Concat(c, other)
	for i := range all {
		all[i].shorten()
	}
	slices.SortFunc(all, func(a, b Span) int {
		return cmp.Or(cmp.Compare(a.kind(), b.kind()), cmp.Compare(a.Partition, b.Partition), bytes.Compare(a.From, b.From))
	})
	all = all.coalesce(false)
	if len(all) > spansMax {
		return slices.Clone(all.coalesce(true))
	}
	return all
}

// coalesce joins, in place, the overlapping spans of a sorted claim. With gaps it also joins those that
// are apart.
func (c Claim) coalesce(gaps bool) Claim {
	out := c[:0]
	for _, s := range c {
		n := len(out) - 1
		switch {
		case n < 0 || out[n].Partition != s.Partition || out[n].Write != s.Write || !gaps && compareEnds(out[n].To, s.From, false) < 0:
			out = append(out, s)
		case compareEnds(out[n].To, s.To, true) < 0:
			out[n].To = s.To
		}
	}
	return out
}

// kind orders writes before reads.
func (s *Span) kind() int {
	if s.Write {
		return 0
	}
	return 1
}

// shorten widens the span to bounds of at most keyBytesMax bytes.
func (s *Span) shorten() {
	s.From = s.From[:min(len(s.From), keyBytesMax)]
	if len(s.To) <= keyBytesMax {
		return
	}
	for i, b := range slices.Backward(s.To[:keyBytesMax]) {
		if b < 0xff {
			s.To = append(s.To[:i:i], b+1)
			return
		}
	}
	s.To = nil
}
