package txbuf

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// scansMax is the number of scans that a Buffer tracks by key range. Beyond that, it depends on the
// whole table of each further scan.
const scansMax = 10_000

// rangeBytes is the memory of a key range without its bounds.
const rangeBytes = 64

// tableScans is the key ranges that a Buffer has read in one table.
type tableScans struct {
	parts  []engine.Partition
	newest []base.Offset // by partition, before the first scan
	scans  []*scan
}

// scan is the progress of one iteration, which has read its range only up to the last row returned.
type scan struct {
	keys  storetype.KeyRange
	last  []byte // nil before the first row
	ended bool
}

// noteScan adds an iteration to the read set. The result is nil if its progress does not matter.
func (u *Buffer) noteScan(parts []engine.Partition, keys storetype.KeyRange) (*scan, error) {
	if err := u.openView(parts); err != nil {
		return nil, err
	}
	if u.Behind != nil || u.reads.scans >= scansMax {
		if err := u.noteRanges(parts); err != nil {
			return nil, err
		}
	}
	if u.reads.scans >= scansMax {
		return nil, nil
	}
	t := u.reads.tables[parts[0]]
	if t == nil {
		newest, err := engine.NewestOffsets(u.reads.view, parts, nil)
		if err != nil {
			return nil, err
		}
		t = &tableScans{parts: parts, newest: newest}
		if u.reads.tables == nil {
			u.reads.tables = make(map[engine.Partition]*tableScans)
		}
		u.reads.tables[parts[0]] = t
	}
	s := &scan{keys: keys}
	t.scans = append(t.scans, s)
	u.reads.scans++
	return s, nil
}

// reached records that the iteration has returned a row. s may be nil.
func (s *scan) reached(key []byte) {
	if s == nil {
		return
	}
	s.last = append(s.last[:0], key...)
	if s.last == nil {
		s.last = []byte{}
	}
}

// end records that the iteration has found no further row. s may be nil.
func (s *scan) end() {
	if s != nil {
		s.ended = true
	}
}

// keys returns the merged ranges that were read.
func (t *tableScans) keys() []storetype.KeyRange {
	var all []storetype.KeyRange
	for _, s := range t.scans {
		k := s.keys
		switch {
		case s.ended:
		case s.last == nil:
			continue
		default:
			k = k.Through(s.last)
		}
		all = append(all, k)
	}
	return storetype.MergeKeyRanges(all)
}

// rangesRead returns the ranges and whole partitions in the read set, by partition.
func (u *Buffer) rangesRead() map[engine.Partition]storetype.RangeCondition {
	if len(u.reads.tables) == 0 && len(u.reads.ranges) == 0 {
		return nil
	}
	read := make(map[engine.Partition]storetype.RangeCondition)
	for p, newest := range u.reads.ranges {
		read[p] = storetype.RangeCondition{Newest: newest}
	}
	size := 0 // of the ranges in the commit, which repeats them for each partition
	for _, t := range u.reads.tables {
		keys := t.keys()
		if len(keys) == 0 {
			continue
		}
		for _, k := range keys {
			size += (rangeBytes + len(k.From) + len(k.To)) * len(t.parts)
		}
		for n, p := range t.parts {
			c := storetype.RangeCondition{Newest: t.newest[n], Keys: keys}
			if whole, ok := read[p]; ok {
				c = storetype.RangeCondition{Newest: min(c.Newest, whole.Newest)}
			} else if size > readBytesMax || len(keys[0].From) == 0 && keys[0].To == nil {
				c.Keys = nil
			}
			read[p] = c
		}
	}
	return read
}
