package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"
	"sort"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// A deleted row stays in the key space until compaction removes its tombstone, and then as a Pebble
// tombstone until Pebble compacts that. Scans therefore remember the gaps that they have crossed, and
// later scans seek past them. Gaps are a cache: forgetting one changes no result. See
// docs/internals/decisions/0032-scans.md.

const (
	// gapKeysMin is the number of Pebble keys that a scan must step over before it remembers a gap.
	gapKeysMin = 32
	// gapSplitsMax is how often a gap is split in two. After that only the wider part is kept, so that
	// a run of ascending keys does not leave a gap between every two of them.
	gapSplitsMax = 16
	// gapsBytesMax limits the memory of a partition's gaps. Each counts as its keys plus gapBytes.
	gapsBytesMax = 256 << 10
	gapBytes     = 96
	// gapChangesMax is the most row changes since its snapshot that a scan examines to remember a gap.
	gapChangesMax = 1 << 14
)

// gap is a range [from, to) of Pebble keys without a live row, now and in every RowView with a serial
// of at least since. The deletions in it are durable.
type gap struct {
	from, to []byte // never modified
	since    uint64
	used     uint64 // rowGaps.uses when a scan last reached the gap
	width    int    // see rangeWidth
	splits   int    // since the gap was found or merged
}

// rowGaps holds the known gaps of a partition. It is safe for concurrent use. Its mu is locked before
// rowChanges.mu.
type rowGaps struct {
	// loaded is the serial of the last RowView that was created before the rows were loaded. Such a view
	// may show the rows of a replica that has since been replaced.
	loaded uint64

	mu    sync.Mutex
	list  []*gap // disjoint, in key order
	bytes int
	uses  uint64
}

// put splits the gap that contains the Pebble key of a row. It must be called after rowChanges.add, and
// before the write is applied.
func (g *rowGaps) put(key []byte, r *layout.Row) {
	if r.Deleted || !keys.IsRow(key) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cutKeyLocked(key)
	g.evictLocked()
}

// skip returns the first part of in that is not a gap for the RowView with the given serial. It is empty
// if there is none. enclosed reports whether the part lies between two gaps.
func (g *rowGaps) skip(in KeyRange, serial uint64) (part KeyRange, enclosed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.uses++
	i, j := g.overlappingLocked(in.From, in.To)
	for n := range j - i {
		x := g.list[i+n]
		if in.Reverse {
			x = g.list[j-1-n]
		}
		if x.since > serial {
			continue
		}
		x.used = g.uses
		near, far := in.edges(x.from, x.to)
		if part := in.endingAt(near); !part.empty() {
			return part, enclosed
		}
		in, enclosed = in.startingAt(far), true
	}
	return in, false
}

// addGaps remembers ranges that have no live row in the RowView with the given serial, in which
// RowView.Newest is newest.
func (p *Partition) addGaps(r *partitionRows, found []KeyRange, serial uint64, newest base.Offset) {
	g := &r.gaps
	if serial <= g.loaded {
		return
	}
	views, _ := p.store.rowViews.serials()
	g.mu.Lock()
	defer g.mu.Unlock()
	// A row that was put after the snapshot is already among the changes, or its put waits for g.mu.
	var later [][]byte
	left, key := gapChangesMax, []byte(nil)
	ranges := RangeCondition{Keys: MergeKeyRanges(found)}
	complete := p.store.rowChanges.each(r, newest, func(changed []byte) bool {
		if key = keys.AppendRow(key[:0], p.id, changed); ranges.Contains(key) {
			later = append(later, bytes.Clone(key))
		}
		left--
		return left >= 0
	})
	if !complete {
		return
	}
	for _, in := range ranges.Keys {
		g.cutLocked(in.From, in.To)
		i, _ := g.overlappingLocked(in.From, in.To)
		g.replaceLocked(i, i, gap{since: serial, used: g.uses}.over(in.From, in.To))
	}
	for _, key := range slices.Backward(later) {
		g.cutKeyLocked(key)
	}
	g.mergeLocked(views)
	g.evictLocked()
}

// overlappingLocked returns the indexes [i, j) of the gaps that overlap [from, to).
func (g *rowGaps) overlappingLocked(from, to []byte) (i, j int) {
	i = sort.Search(len(g.list), func(n int) bool { return bytes.Compare(g.list[n].to, from) > 0 })
	return i, i + sort.Search(len(g.list)-i, func(n int) bool { return bytes.Compare(g.list[i+n].from, to) >= 0 })
}

// cutKeyLocked removes a key from the gaps.
func (g *rowGaps) cutKeyLocked(key []byte) {
	if i, _ := g.overlappingLocked(key, key); i < len(g.list) && bytes.Compare(g.list[i].from, key) <= 0 {
		end := append(slices.Clip(key), 0)
		g.cutLocked(end[:len(key)], end)
	}
}

// cutLocked removes [from, to) from the gaps.
func (g *rowGaps) cutLocked(from, to []byte) {
	i, j := g.overlappingLocked(from, to)
	if i == j {
		return
	}
	rest := make([]*gap, 0, 2)
	if x := g.list[i]; bytes.Compare(x.from, from) < 0 {
		rest = append(rest, x.over(x.from, from))
	}
	if x := g.list[j-1]; bytes.Compare(to, x.to) < 0 {
		rest = append(rest, x.over(to, x.to))
	}
	if len(rest) == 2 && j == i+1 {
		if g.list[i].splits < gapSplitsMax {
			rest[0].splits++
			rest[1].splits++
		} else if rest[0].width < rest[1].width {
			rest = rest[1:]
		} else {
			rest = rest[:1]
		}
	}
	g.replaceLocked(i, j, rest...)
}

// mergeLocked joins adjacent gaps, unless an open view can skip only the older one.
func (g *rowGaps) mergeLocked(views []uint64) {
	for i := len(g.list) - 1; i > 0; i-- {
		a, b := g.list[i-1], g.list[i]
		if !bytes.Equal(a.to, b.from) {
			continue
		}
		viewsBeforeA, _ := slices.BinarySearch(views, a.since)
		if viewsBeforeB, _ := slices.BinarySearch(views, b.since); viewsBeforeA == viewsBeforeB {
			g.replaceLocked(i-1, i+1, gap{since: max(a.since, b.since), used: max(a.used, b.used)}.over(a.from, b.to))
		}
	}
}

// evictLocked enforces gapsBytesMax. It drops the least recently used gaps, and of those the narrowest.
func (g *rowGaps) evictLocked() {
	for g.bytes > gapsBytesMax {
		i := slices.Index(g.list, slices.MinFunc(g.list, func(a, b *gap) int {
			return cmp.Or(cmp.Compare(a.used, b.used), cmp.Compare(a.width, b.width))
		}))
		g.replaceLocked(i, i+1)
	}
}

// replaceLocked replaces the gaps with indexes in [i, j).
func (g *rowGaps) replaceLocked(i, j int, with ...*gap) {
	for _, x := range g.list[i:j] {
		g.bytes -= x.size()
	}
	for _, x := range with {
		g.bytes += x.size()
	}
	g.list = slices.Replace(g.list, i, j, with...)
}

// over returns a copy of the gap with other bounds.
func (x gap) over(from, to []byte) *gap {
	x.from, x.to, x.width = from, to, rangeWidth(from, to)
	return &x
}

func (x *gap) size() int { return gapBytes + len(x.from) + len(x.to) }

// rangeWidth returns the binary logarithm of to - from, reading both keys as fractions. It estimates
// which part of a split gap has more deleted rows.
func rangeWidth(from, to []byte) int {
	shared := 0
	for shared < min(len(from), len(to)) && from[shared] == to[shared] {
		shared++
	}
	var lo, hi [8]byte
	copy(lo[:], from[shared:])
	copy(hi[:], to[shared:])
	return bits.Len64(binary.BigEndian.Uint64(hi[:])-binary.BigEndian.Uint64(lo[:])) - 8*(shared+len(lo))
}
