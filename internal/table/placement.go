package table

import (
	"bytes"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Earlier versions accepted a key in any partition of a table, so a Delete must look for the key in
// all of them. Each Delete also scans a page of every partition. Once the scan of a partition ends
// without finding a misplaced row, Delete skips that partition until the Log is closed.

// placementScanRows is how many rows of a partition one Delete scans.
const placementScanRows = 256

// placementScan is the immutable progress of the search for misplaced rows in a partition.
type placementScan struct {
	next  []byte // the key at which the scan resumes
	done  bool
	found bool // the partition has a misplaced row
}

// MisplacedCopies returns the partitions other than home that have a row with the key.
func (t *Table) MisplacedCopies(ctx context.Context, home *catalog.Partition, key []byte) (numbers []int32, err error) {
	parts := t.Topic.Partitions()
	for _, p := range parts {
		if p == home {
			continue
		}
		known, _ := t.placement.Load(p)
		scan, _ := known.(*placementScan)
		if scan == nil || !scan.done {
			next, err := t.scanPlacement(ctx, p, scan, len(parts))
			if err != nil {
				return nil, p.MapError(err)
			}
			if scan == nil {
				t.placement.LoadOrStore(p, next)
			} else {
				t.placement.CompareAndSwap(p, scan, next)
			}
			scan = next
		}
		if scan.done && !scan.found {
			continue
		}
		_, exists, err := p.At.Row(ctx, key)
		if err != nil {
			return nil, p.MapError(err)
		}
		if exists {
			numbers = append(numbers, p.Number)
		}
	}
	return numbers, nil
}

// scanPlacement scans the next page of rows. A nil scan starts at the first row.
func (t *Table) scanPlacement(ctx context.Context, p *catalog.Partition, scan *placementScan, partitions int) (_ *placementScan, err error) {
	if _, err := p.At.Local(); err != nil && !errors.Is(err, engine.ErrNoReplica) { // opens the partition for the view
		return nil, err
	}
	view, err := t.set.opts.View(ctx, true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	var from []byte
	if scan != nil {
		from = scan.next
	}
	at, scanned := recordbatch.Placement{Partition: p.Number, Partitions: int32(partitions)}, 0
	for row, err := range view.Rows(p.At, storetype.KeyRange{From: from}) {
		switch {
		case err != nil:
			return nil, err
		case !at.Holds(row.Key):
			return &placementScan{done: true, found: true}, nil
		case scanned == placementScanRows:
			return &placementScan{next: bytes.Clone(row.Key)}, nil
		}
		scanned++
	}
	return &placementScan{done: true}, nil
}

// notePlacement records that a read has found a misplaced row. During a rolling upgrade, a leader of
// an earlier version can still accept one after the scan has ended.
func (t *Table) notePlacement(number int32, key []byte) {
	parts := t.Topic.Partitions()
	if at := (recordbatch.Placement{Partition: number, Partitions: int32(len(parts))}); !at.Holds(key) {
		t.placement.Store(parts[number], &placementScan{done: true, found: true})
	}
}
