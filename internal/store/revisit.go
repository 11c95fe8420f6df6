package store

import (
	"encoding/binary"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// revisit is what a complete compaction has left for a later one. It is stored as
//
//	uvarint  CompactedTo of the partition's state
//	uvarint  rowsFrom
//	varint   at
//
// Earlier versions compact without updating it, so it is valid only while CompactedTo matches.
type revisit struct {
	at       int64       // the earliest delete horizon in ms, or math.MaxInt64
	rowsFrom base.Offset // no row is below it
}

// Revisit returns the time (ms) from which a compaction can remove something although no record is
// appended: tombstones, transaction markers, or rows below the log start offset. It is 0 if there is nothing
// to remove, and in the past if that is unknown.
func (p *Partition) Revisit() int64 {
	if p.Records() == 0 || p.CompactedTo() == 0 {
		return 0
	}
	return p.revisit.Load().due(p.LogStart())
}

// due implements Revisit. r is nil if it is unknown.
func (r *revisit) due(logStart base.Offset) int64 {
	switch {
	case r == nil || r.rowsFrom < logStart:
		return 1
	case r.at == math.MaxInt64:
		return 0
	}
	return max(1, r.at)
}

// storeRevisit ends a complete compaction, which began at the given log start offset.
func (c *cleaner) storeRevisit(logStart base.Offset) error {
	p, r := c.p, &revisit{at: c.revisit, rowsFrom: logStart}
	if p.rows.Load() == nil {
		r.rowsFrom = math.MaxInt64
	}
	return p.change(func(b *pebble.Batch, st *layout.PartitionState) error {
		if err := c.replaced(); err != nil {
			return err
		}
		return b.Set(keys.Revisit(p.id), binary.AppendVarint(binfmt.AppendUvarints(nil, uint64(st.CompactedTo), uint64(r.rowsFrom)), r.at), nil)
	}, func() { p.revisit.Store(r) })
}

// readRevisit returns the stored revisit of a partition with the given state, or nil.
func (s *Store) readRevisit(db pebble.Reader, id base.PartitionID, st *layout.PartitionState) (*revisit, error) {
	if st.CompactedTo == 0 {
		return nil, nil
	}
	v, ok, err := s.getFrom(db, keys.Revisit(id))
	if !ok {
		return nil, err
	}
	d := binfmt.NewDecoder(v)
	compactedTo, r := d.Offset(), &revisit{rowsFrom: d.Offset(), at: d.Varint()}
	if d.Failed() || compactedTo != st.CompactedTo {
		return nil, err
	}
	return r, err
}
