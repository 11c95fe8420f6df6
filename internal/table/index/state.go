package index

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

const (
	// historyRows is how many replaced rows a table remembers at least. Each of its partitions gets a share, but no
	// less than historyRowsMin.
	historyRows, historyRowsMin = 4096, 64
	// itemBytes is the memory of one item in a sortedSet, and allocationBytes the average waste of an allocation.
	itemBytes, allocationBytes = 20, 8
)

// state is what a follower has derived from a table's log.
type state struct {
	indexes []*Index    // those that were declared when the state was created
	entries []sortedSet // by Index.number
	rows    sortedSet   // the packed rows that have entries, by key
	parts   []progress
	bytes   int64
	built   bool // all partitions have been read to the end once
}

// progress is how far one partition has been read.
type progress struct {
	first, next base.Offset // the offsets in [first, next) have been read
	// history has the rows that were replaced or deleted most recently, in ascending order of their ends.
	history []replacedRow
	// completeFrom is the oldest snapshot, by its last offset, of which the entries and the history together have every entry.
	completeFrom base.Offset
}

// replacedRow is a packed row that no snapshot has whose last offset is at or above end.
type replacedRow struct {
	row string
	end base.Offset
}

// change is a record's effect on its row.
type change struct {
	key string // only if row is ""
	row string // packed
	// visible is the offset from which snapshots have the change, or a later one.
	visible base.Offset
}

func newState(indexes []*Index, partitions int) *state {
	s := &state{indexes: indexes, entries: make([]sortedSet, len(indexes)), rows: sortedSet{keyOf: keyOfPacked}, parts: make([]progress, partitions)}
	for n := range s.parts {
		s.parts[n].completeFrom = base.NoOffset
	}
	return s
}

// apply replaces the entries of a row.
func (s *state) apply(p *progress, c change) {
	var old string
	if c.row == "" {
		old = s.rows.remove(c.key)
	} else {
		old = s.rows.put(c.row)
	}
	// Equal entries are replaced too, because the old ones would keep the old packed row in memory.
	for entry := range entriesOf(c.row) {
		s.entries[entry[0]].put(entry)
	}
	if old == c.row {
		return
	}
	s.bytes += memoryOf(c.row) - memoryOf(old)
	if old == "" {
		return
	}
	kept := slices.Sorted(entriesOf(c.row))
	for entry := range entriesOf(old) {
		if _, stays := slices.BinarySearch(kept, entry); !stays {
			s.entries[entry[0]].remove(entry)
		}
	}
	p.remember(replacedRow{old, c.visible}, max(historyRows/len(s.parts), historyRowsMin))
}

// memoryOf estimates the memory of a packed row in all sets.
func memoryOf(row string) (bytes int64) {
	if row == "" {
		return 0
	}
	for range entriesOf(row) {
		bytes += itemBytes
	}
	return bytes + int64(len(row)) + allocationBytes + itemBytes
}

// remember adds a row to the history, which keeps at least the given number of rows.
func (p *progress) remember(r replacedRow, least int) {
	if n := len(p.history); n > 0 {
		r.end = max(r.end, p.history[n-1].end) // a later end only makes more queries consider the row
	}
	if len(p.history) >= 2*least {
		p.completeFrom = max(p.completeFrom, p.history[least-1].end)
		p.history = slices.Delete(p.history, 0, least)
	}
	p.history = append(p.history, r)
}

// hasRead reports whether the state includes the snapshot with the given last offsets.
func (s *state) hasRead(newest []base.Offset) bool {
	if len(s.parts) != len(newest) {
		return false
	}
	for n := range s.parts {
		if s.parts[n].next <= newest[n] {
			return false
		}
	}
	return true
}

// propose returns, in no order, entries at the start of a span. They include all that a snapshot has in the part of the span
// before rest. It takes up to limit entries from the index itself. complete is false if the history does not reach back to the
// snapshot. hasRead must be true.
func (s *state) propose(x *Index, sp span, newest []base.Offset, limit int) (entries []string, rest span, complete bool) {
	through := sp
	for entry := range s.entries[x.number].within(sp) {
		entries = append(entries, entry)
		if len(entries) == limit {
			through, rest = sp.split(entry)
			break
		}
	}
	for n := range s.parts {
		p := &s.parts[n]
		if newest[n] < p.completeFrom {
			return nil, sp, false
		}
		for _, replaced := range slices.Backward(p.history) {
			if replaced.end <= newest[n] {
				break
			}
			for entry := range entriesOf(replaced.row) {
				if through.has(entry) {
					entries = append(entries, entry)
				}
			}
		}
	}
	return entries, rest, true
}
