package store

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// rowScan visits the stored rows in a range of a partition. It seeks past the known gaps, and collects
// new ones.
type rowScan struct {
	p      *Partition
	rows   *partitionRows
	serial uint64     // of the RowView that is read
	rest   KeyRange   // the Pebble keys that remain to be visited
	found  []KeyRange // new gaps
}

// newRowScan returns a scan of a range of Pebble keys. The snapshot that it reads must already exist.
func (p *Partition) newRowScan(in KeyRange, serial uint64) *rowScan {
	s := &rowScan{p: p, serial: serial, rest: in}
	// An import writes rows without reporting them, and replaces p.rows before it ends.
	if p.imports()%2 == 0 {
		s.rows = p.rows.Load()
	}
	if s.rows == nil {
		s.rows = new(partitionRows) // no gaps are known, and none are kept
	}
	return s
}

// run calls visit for each stored row outside the known gaps, including deleted ones. The arguments are
// valid until visit returns. If visit returns false, the scan stops, and s.rest starts with that row.
func (s *rowScan) run(snapshot *pebble.Snapshot, visit func(key, value []byte, row *layout.Row) bool) (err error) {
	if s.rest.empty() {
		return nil
	}
	store := s.p.store
	it, err := snapshot.NewIter(&pebble.IterOptions{LowerBound: s.rest.From, UpperBound: s.rest.To})
	if err != nil {
		return store.readError("rows", err)
	}
	defer func() { err = errors.Join(err, store.closeRowIter("rows", it)) }()
	for more := true; more && err == nil && !s.rest.empty(); {
		more, err = s.runToGap(it, visit)
	}
	return err
}

// runToGap visits the rows up to the next known gap. It returns false if the scan must stop.
func (s *rowScan) runToGap(it *pebble.Iterator, visit func(key, value []byte, row *layout.Row) bool) (bool, error) {
	part, enclosed := s.rows.gaps.skip(s.rest, s.serial)
	if part.empty() {
		s.rest = part
		return false, nil
	}
	// Next steps over Pebble's tombstones without returning, so only a bound keeps it out of the gap.
	it.SetBounds(part.From, part.To)
	first, next := it.First, it.Next
	if part.Reverse {
		first, next = it.Last, it.Prev
	}
	counted := it.Stats().InternalStats.PointCount
	long := func() bool {
		was := counted
		counted = it.Stats().InternalStats.PointCount
		return counted-was >= gapKeysMin
	}
	var row layout.Row
	var last []byte // the key that ended the previous run of dead rows, followed by a zero byte
	for ok := first(); ok; ok = next() {
		key := it.Key()
		value, err := it.ValueAndErr()
		if err != nil {
			return false, s.p.store.readError("rows", err)
		}
		if err := row.Decode(value); err != nil {
			return false, rowError(err)
		}
		more := visit(key[keys.RowLen:], value, &row)
		// A deletion that is not published stays outside the gaps: a view must wait until it is durable.
		if more && (row.Deleted || row.Offset < s.p.LogStart()) && row.VisibleAt < s.p.HighWatermark() {
			continue
		}
		if isGap := long(); isGap || !more {
			end := append(bytes.Clone(key), 0)
			near, _ := part.edges(end[:len(key)], end)
			if isGap {
				s.collect(part.endingAt(near))
			}
			if !more {
				s.rest = s.rest.startingAt(near)
				return false, nil
			}
		}
		last = append(append(last[:0], key...), 0)
		_, far := part.edges(last[:len(key)], last)
		part, enclosed = part.startingAt(far), false
	}
	if it.Error() != nil {
		return false, nil // run reports the error when it closes the iterator
	}
	if enclosed || long() {
		s.collect(part)
	}
	_, far := part.edges(part.From, part.To)
	s.rest = s.rest.startingAt(far)
	return true, nil
}

// closeRowIter closes an iterator over rows, and counts the keys that it has stepped over.
func (s *Store) closeRowIter(what string, it *pebble.Iterator) error {
	s.counters.rowKeysScanned.Add(it.Stats().InternalStats.PointCount)
	return s.readError(what, it.Close())
}

func (s *rowScan) collect(in KeyRange) {
	if !in.empty() {
		s.found = append(s.found, in.clone())
	}
}
