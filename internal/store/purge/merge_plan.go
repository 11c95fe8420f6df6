package purge

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
)

// checkKeys is the number of keys after which a scan checks whether it should end.
const checkKeys = 1 << 12

// mergePlan says which values to copy so that some blob files are no longer referenced.
type mergePlan struct {
	regions []region
	bytes   int64 // of the pieces to copy
}

// region is a key range of the sstables that reference the blob files. Each of them that overlaps it has its last key.
type region struct {
	pebble.KeyRange
	pieces []piece // cover the region
}

// piece is a part of a region, which ends where the next one starts.
type piece struct {
	start []byte
	bytes int64 // of the keys and their values
	copy  bool
}

// planMerges plans the removal of the blob files with the sorted ids, unless that copies more than limit. It reads the
// keys of the sstables that reference them, but no values.
func (d *DB) planMerges(ctx context.Context, ids []uint64, limit int64) (p mergePlan, fits bool, err error) {
	chosen := func(id uint64) bool { _, found := slices.BinarySearch(ids, id); return found }
	tables, err := d.tables()
	if err != nil {
		return p, false, err
	}
	var referrers []pebble.KeyRange
	for _, t := range tables {
		for _, id := range t.GetBlobReferenceFiles() {
			if chosen(uint64(id)) {
				referrers = append(referrers, t.bounds())
				break
			}
		}
	}
	for _, r := range disjoint(referrers) {
		pieces, err := d.findPieces(ctx, r, chosen)
		if err != nil {
			return p, false, err
		}
		p.regions = append(p.regions, region{r, pieces})
		for _, c := range pieces {
			if c.copy {
				p.bytes += c.bytes
			}
		}
		if p.bytes > limit {
			return p, false, nil
		}
	}
	return p, true, nil
}

// disjoint returns the union of ranges that are sorted by their starts, divided at each of their ends.
func disjoint(ranges []pebble.KeyRange) (parts []pebble.KeyRange) {
	var ends [][]byte
	for _, r := range ranges {
		ends = append(ends, r.End)
	}
	slices.SortFunc(ends, bytes.Compare)
	var previous []byte
	for _, end := range slices.CompactFunc(ends, bytes.Equal) {
		for bytes.Compare(ranges[0].End, end) < 0 {
			ranges = ranges[1:]
		}
		start := slices.MaxFunc([][]byte{previous, ranges[0].Start}, bytes.Compare)
		parts, previous = append(parts, pebble.KeyRange{Start: start, End: end}), end
	}
	return parts
}

// findPieces divides a range. Each partition has at most one piece to copy, from its first key with a value in a chosen
// file to the last.
func (d *DB) findPieces(ctx context.Context, r pebble.KeyRange, chosen func(id uint64) bool) (pieces []piece, err error) {
	it, err := d.Pebble.NewIter(&pebble.IterOptions{LowerBound: r.Start, UpperBound: r.End})
	if err != nil {
		return nil, err
	}
	var (
		last []byte // the last key with a value in a chosen file
		gap  int64  // the bytes since then
	)
	afterLast := func() []byte {
		if last == nil {
			return r.Start
		}
		return append(slices.Clone(last), 0)
	}
	for n, ok := 0, it.First(); ok && err == nil; n, ok = n+1, it.Next() {
		if n%checkKeys == 0 {
			err = errors.Join(ctx.Err(), d.Tidy())
		}
		key, value := it.Key(), it.LazyValue()
		size := int64(len(key) + value.Len())
		if value.Fetcher == nil || !chosen(uint64(value.Fetcher.BlobFileID)) {
			gap += size
			continue
		}
		samePartition := bytes.HasPrefix(last, key[:min(len(key), keys.PartitionLen)])
		switch {
		case gap > 0 && !samePartition:
			pieces = append(pieces, piece{start: afterLast(), bytes: gap}, piece{start: slices.Clone(key), copy: true})
			gap = 0
		case last == nil:
			pieces = append(pieces, piece{start: r.Start, copy: true})
		}
		pieces[len(pieces)-1].bytes += gap + size
		last, gap = append(last[:0], key...), 0
	}
	if gap > 0 || last == nil {
		pieces = append(pieces, piece{start: afterLast(), bytes: gap})
	}
	return pieces, errors.Join(err, it.Close())
}

// joinPieces also copies the smallest of the other pieces, since each cut costs files and a compaction. Their values
// become garbage in other blob files, so pieces of smallBytes or more are added only up to extraBytes in total.
// The plan stays within limit.
func (p *mergePlan) joinPieces(limit, extraBytes, smallBytes int64) {
	var others []*piece
	for _, r := range p.regions {
		for i := range r.pieces {
			if !r.pieces[i].copy && len(r.pieces) > 1 {
				others = append(others, &r.pieces[i])
			}
		}
	}
	slices.SortFunc(others, func(a, b *piece) int { return cmp.Compare(a.bytes, b.bytes) })
	for _, c := range others {
		extraBytes -= c.bytes
		if p.bytes+c.bytes > limit || c.bytes >= smallBytes && extraBytes < 0 {
			break
		}
		c.copy, p.bytes = true, p.bytes+c.bytes
	}
	for i := range p.regions {
		r := &p.regions[i]
		r.pieces = slices.CompactFunc(r.pieces, func(a, b piece) bool { return a.copy && b.copy })
	}
}

// merge carries out a plan.
func (d *DB) merge(ctx context.Context, p mergePlan) error {
	defer d.Cut(nil)
	for _, r := range p.regions {
		var cuts [][]byte
		for _, c := range r.pieces {
			cuts = append(cuts, c.start)
		}
		cuts = append(cuts, r.End)
		// The cuts also apply to the flushes of other writes. An sstable that spanned a piece would draw its neighbors
		// into the merge.
		d.Cut(cuts)
		// This compaction cuts the sstables, and drops the deleted keys, which the plan has not seen. An overlap with the
		// last piece reaches all of the sstables, and is not itself cut into many files.
		if err := d.overlap(ctx, pebble.KeyRange{Start: cuts[len(cuts)-2], End: r.End}); err != nil {
			return err
		}
		if err := d.Compact(ctx, r.Start, r.End); err != nil {
			return err
		}
		for i, c := range r.pieces {
			if !c.copy {
				continue
			}
			if err := d.rewrite(ctx, pebble.KeyRange{Start: cuts[i], End: cuts[i+1]}, d.Merge); err != nil {
				return err
			}
		}
	}
	return nil
}
