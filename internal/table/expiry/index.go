package expiry

import (
	"cmp"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// spansMax bounds the memory of an index.
const spansMax = 256

// span is the records with offsets in [from, to), none of which expires before due.
type span struct {
	from, to base.Offset
	due      int64
	unread   bool // has records that were never read
}

// index holds spans, ordered by their first offset. Records outside of them have no pending deadline.
// Spans overlap if one is added back after its former neighbors were merged, which costs a second read.
//
// A full index merges two neighbors, which keeps it correct but coarser: the merged span is read as
// a whole at its earlier deadline, and so split again. As in a hierarchical timing wheel, the size of
// the spans grows with the time until they are due. If deadlines follow offsets, a record is
// therefore read a logarithmic number of times.
type index []span

// add inserts a span, unless it is empty or never due.
func (x *index) add(s span, now int64) {
	if s.from >= s.to || s.due == Never {
		return
	}
	i, _ := slices.BinarySearchFunc(*x, s, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	*x = slices.Insert(*x, i, s)
	if len(*x) > spansMax {
		x.merge(now)
	}
}

// merge merges the neighbors with the fewest offsets per time until they are due.
func (x *index) merge(now int64) {
	spans := *x
	best, least := 0, 0.0
	for i := range len(spans) - 1 {
		a, b := &spans[i], &spans[i+1]
		cost := float64(b.to-a.from) / max(1, float64(min(a.due, b.due))-float64(now))
		if i == 0 || cost < least {
			best, least = i, cost
		}
	}
	a, b := spans[best], spans[best+1]
	*x = slices.Replace(spans, best, best+2, span{a.from, max(a.to, b.to), min(a.due, b.due), a.unread || b.unread})
}

// expedite makes all spans due now that would be due by limit.
func (x *index) expedite(limit, now int64) {
	for i, s := range *x {
		if s.due <= limit {
			(*x)[i].due = min(s.due, now)
		}
	}
}

// take removes and returns the span that has been due for the longest time.
func (x *index) take(now int64) (s span, ok bool) {
	spans, first := *x, 0
	for i := range spans {
		if spans[i].due < spans[first].due {
			first = i
		}
	}
	if len(spans) == 0 || spans[first].due > now {
		return span{}, false
	}
	s = spans[first]
	*x = slices.Delete(spans, first, first+1)
	return s, true
}
