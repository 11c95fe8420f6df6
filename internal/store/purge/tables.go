package purge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

const (
	// chunkBytes is the size of the sstables that one compaction rewrites, and so the free space that it needs. The rows
	// of one partition are not divided.
	chunkBytes = 64 << 20
	// roundsMax bounds the repetitions. One is needed only if Pebble's own compactions have overtaken a requested one.
	roundsMax = 8
	// spansMax is the number of ranges of partitions above which one range covers them all.
	spansMax = 64
)

// table is an sstable of a level.
type table struct {
	*pebble.SSTableInfo
	level int
}

// tables returns all sstables, ordered by their first keys.
func (d *DB) tables() (all []table, err error) {
	levels, err := d.Pebble.SSTables()
	for level := range levels {
		for i := range levels[level] {
			all = append(all, table{&levels[level][i], level})
		}
	}
	slices.SortFunc(all, func(a, b table) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	return all, err
}

func (t table) bounds() pebble.KeyRange {
	end := t.Largest.UserKey
	if !t.Largest.IsExclusiveSentinel() {
		end = append(slices.Clip(end), 0)
	}
	return pebble.KeyRange{Start: t.Smallest.UserKey, End: end}
}

// Spans returns the key ranges that can hold the records of some partitions, or of all if there are none.
func Spans(partitions []base.PartitionID) []pebble.KeyRange {
	whole := func(kind byte) pebble.KeyRange { return pebble.KeyRange{Start: []byte{kind}, End: []byte{kind + 1}} }
	var ranges [][2]base.PartitionID
	for _, id := range slices.Sorted(slices.Values(partitions)) {
		if n := len(ranges); n > 0 && id <= ranges[n-1][1]+1 {
			ranges[n-1][1] = id
		} else {
			ranges = append(ranges, [2]base.PartitionID{id, id})
		}
	}
	if n := len(ranges); n > spansMax {
		ranges = [][2]base.PartitionID{{ranges[0][0], ranges[n-1][1]}}
	}
	spans := []pebble.KeyRange{whole(keys.KindPadding), whole(keys.KindRaftEntry)} // the steps of queues have copies of records
	for _, kind := range []byte{keys.KindData, keys.KindRows, keys.KindShare} {
		if len(ranges) == 0 {
			spans = append(spans, whole(kind))
		}
		for _, r := range ranges {
			spans = append(spans, pebble.KeyRange{Start: keys.Partition(kind, r[0]), End: keys.PartitionEnd(kind, r[1])})
		}
	}
	return spans
}

// RewriteTables compacts the sstables that may hold what the writes up to a sequence number have deleted in spans.
func (d *DB) RewriteTables(ctx context.Context, spans []pebble.KeyRange, last pebble.SeqNum) error {
	var original map[uint64]bool // by file
	for range roundsMax {
		tables, err := d.tables()
		if err != nil {
			return err
		}
		if original == nil {
			original = make(map[uint64]bool)
			for _, t := range tables {
				original[uint64(t.BackingSSTNum)] = true
			}
		}
		tables = slices.DeleteFunc(tables, func(t table) bool { return t.SmallestSeqNum > last })
		var chunks []pebble.KeyRange
		for _, t := range tables {
			if t.Virtual && original[uint64(t.BackingSSTNum)] { // its file has the keys that were excised
				chunks = append(chunks, withoutRowKeys(t.bounds()))
			}
		}
		for _, span := range spans {
			chunks = append(chunks, dirtyChunks(tables, span, original)...)
		}
		if len(chunks) == 0 {
			return nil
		}
		for i, c := range chunks {
			d.Report("rewriting sstables", i, len(chunks))
			if err := d.rewrite(ctx, c, d.Compact); err != nil {
				return fmt.Errorf("rewriting sstables: %w", err)
			}
		}
	}
	return fmt.Errorf("sstables still have deleted keys after %d compactions", roundsMax)
}

// dirtyChunks returns the parts of a span in which deleted keys may remain. A key is hidden either by another sstable,
// or by its own if a snapshot has kept it there. Pebble zeroes the sequence numbers of an sstable that hides nothing.
func dirtyChunks(tables []table, span pebble.KeyRange, original map[uint64]bool) (chunks []pebble.KeyRange) {
	var (
		run      []pebble.KeyRange // of sstables that overlap each other
		sizes    []uint64
		dirty    bool
		size     uint64 // of the last chunk
		end      []byte // of run
		previous = -1   // the level of the last sstable of run
		adjacent bool   // the last run was dirty too
	)
	endRun := func() {
		for i := 0; dirty && i < len(run); i++ {
			n := len(chunks) - 1
			if !adjacent && i == 0 || size >= chunkBytes && !bytes.Equal(run[i].Start, chunks[n].Start) {
				chunks, size, n = append(chunks, run[i]), 0, n+1
			}
			chunks[n].End, size = slices.MaxFunc([][]byte{chunks[n].End, run[i].End}, bytes.Compare), size+sizes[i]
		}
		run, sizes, adjacent, dirty = run[:0], sizes[:0], dirty, false
	}
	for _, t := range tables {
		b := t.bounds()
		if bytes.Compare(b.End, span.Start) <= 0 || bytes.Compare(b.Start, span.End) >= 0 {
			continue
		}
		if len(run) > 0 && bytes.Compare(b.Start, end) >= 0 {
			endRun()
		}
		dirty = dirty || len(run) > 0 && (t.level != previous || t.level == 0) || t.LargestSeqNum > 0 && original[uint64(t.BackingSSTNum)]
		end, previous = slices.MaxFunc([][]byte{end, b.End}, bytes.Compare), t.level
		b.Start, b.End = slices.MaxFunc([][]byte{b.Start, span.Start}, bytes.Compare), slices.MinFunc([][]byte{b.End, span.End}, bytes.Compare)
		run, sizes = append(run, withoutRowKeys(b)), append(sizes, t.Size)
	}
	endRun()
	return chunks
}

// withoutRowKeys widens a range to whole partitions of rows. rewrite stores the bounds, which must not be deleted keys.
func withoutRowKeys(r pebble.KeyRange) pebble.KeyRange {
	isRow := func(key []byte) bool { return key[0] == keys.KindRows && len(key) > keys.PartitionLen }
	if isRow(r.Start) {
		r.Start = r.Start[:keys.PartitionLen]
	}
	if isRow(r.End) {
		r.End = append(r.End[:keys.PartitionLen:keys.PartitionLen], 0xff)
	}
	return r
}

// rewrite compacts a chunk into the bottom level.
func (d *DB) rewrite(ctx context.Context, c pebble.KeyRange, compact func(ctx context.Context, from, to []byte) error) error {
	if err := d.overlap(ctx, c); err != nil {
		return err
	}
	return compact(ctx, c.Start, c.End)
}

// overlap makes the next compaction of a range rewrite its sstables. Pebble would only move an sstable that overlaps
// no other, so the range gets a deletion of range keys, of which the store has none.
func (d *DB) overlap(ctx context.Context, r pebble.KeyRange) error {
	if err := errors.Join(ctx.Err(), d.Tidy()); err != nil {
		return err
	}
	return d.Apply(func(b *pebble.Batch) error { return b.RangeKeyDelete(r.Start, r.End, nil) })
}
