package history

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"
)

// mark is a high watermark observed at a given time.
type mark struct {
	offset int64
	op     int
	at     time.Duration
}

// marks is sorted by time; its offsets never decrease.
type marks []mark

// newMarks returns the highest watermark observed after each of the given HighWatermark ops.
func (c *checker) newMarks(ops []int) marks {
	var all marks
	for _, i := range ops {
		all = append(all, mark{c.ops[i].Result.Offset, i, c.ops[i].End})
	}
	slices.SortFunc(all, func(a, b mark) int { return cmp.Compare(a.at, b.at) })
	for i := 1; i < len(all); i++ {
		if all[i-1].offset > all[i].offset {
			all[i].offset, all[i].op = all[i-1].offset, all[i-1].op
		}
	}
	return all
}

// before returns the highest watermark observed before t.
func (m marks) before(t time.Duration) mark {
	if i := sort.Search(len(m), func(i int) bool { return m[i].at >= t }); i > 0 {
		return m[i-1]
	}
	return mark{op: -1}
}

// checkWatermarks compares each node's high watermarks with its earlier ones, and with later end
// offsets, sends and final replica contents (invariant 10).
func (c *checker) checkWatermarks(f *facts) {
	byNode := make(map[string][]int)
	for _, i := range f.marks {
		node := c.ops[i].Action.(HighWatermark).Node
		byNode[node] = append(byNode[node], i)
	}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		all := c.newMarks(byNode[node])
		for _, i := range byNode[node] {
			if reported := all.before(c.ops[i].Start); reported.offset > c.ops[i].Result.Offset {
				c.violated(10, []int{reported.op, i}, "%s: the high watermark of %s went back from %d to %d", f.Partition, node, reported.offset, c.ops[i].Result.Offset)
			}
		}
	}
	all := c.newMarks(f.marks)
	for _, i := range f.ends {
		if reported := all.before(c.ops[i].Start); reported.offset > c.ops[i].Result.Offset {
			c.violated(10, []int{reported.op, i}, "%s: a high watermark was %d, and later the leader's end offset %d", f.Partition, reported.offset, c.ops[i].Result.Offset)
		}
	}
	for _, s := range f.sends {
		if reported := all.before(s.start); s.outcome == OK && reported.offset > s.offset {
			c.violated(10, append([]int{reported.op}, s.ops...), "%s: a high watermark was %d, and a later send got offset %d", f.Partition, reported.offset, s.offset)
		}
	}
	for _, r := range f.replicas {
		if reported := all.before(Never); reported.offset > r.End {
			c.violated(10, []int{reported.op}, "%s: a high watermark was %d, and replica %s ends at %d", f.Partition, reported.offset, r.Name, r.End)
		}
	}
}
