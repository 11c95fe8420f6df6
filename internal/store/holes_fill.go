package store

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
)

// holeRow is a committed, deleted or pending row whose record is in a hole.
type holeRow struct {
	offset base.Offset
	key    []byte // Pebble key
}

// findHoleRows sets the rows of a partition's holes, which are ordered by offset.
func (s *Store) findHoleRows(id base.PartitionID, holes []Hole) (err error) {
	it, err := s.KV().NewIter(&pebble.IterOptions{LowerBound: keys.AppendRow(nil, id, nil), UpperBound: append(keys.Partition(keys.KindRows, id), keys.RowReads)})
	if err != nil {
		return s.ReadError("rows", err)
	}
	defer func() { err = errors.Join(err, s.ReadError("rows", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return s.ReadError("rows", err)
		}
		row, err := decodeRowAt(v)
		if err != nil {
			return err
		}
		i := sort.Search(len(holes), func(i int) bool { return holes[i].Next > row.offset })
		if i < len(holes) && holes[i].Offset <= row.offset {
			holes[i].rows = append(holes[i].rows, holeRow{row.offset, bytes.Clone(it.Key())})
		}
	}
	for _, h := range holes {
		slices.SortFunc(h.rows, func(a, b holeRow) int { return cmp.Compare(a.offset, b.offset) })
	}
	return nil
}

// One commit of FillHole replaces up to fillBatches batches, and ends after fillBytes of them.
const fillBatches, fillBytes = 4096, 4 << 20

// FillHole accepts the loss of a hole's records. It replaces each transaction marker with an equal one, and each batch
// with what compaction could have left of it: the records that still are rows of a table, or none. So the table still
// equals its log, from which indexes and rebuilt rows are derived.
//
// In a replica, ResetReplica must come first, because a Raft log needs its batches as they were proposed.
func (s *Store) FillHole(h Hole) error {
	p, err := s.Partition(h.Partition)
	for from := h.first; err == nil && from < h.Next; {
		entries := make(map[base.Offset]layout.IndexEntry)
		lo, size := from, 0
		from = h.Next
		err = p.scanIndex(lo, h.Next, func(at base.Offset, e *layout.IndexEntry) bool {
			if len(entries) == fillBatches || size >= fillBytes {
				from = at
				return false
			}
			entries[at], size = *e, size+int(e.Size)
			return true
		})
		if err == nil {
			err = p.change(func(b *kv.Batch, st *layout.PartitionState) (err error) {
				for at, e := range entries {
					err = errors.Join(err, p.fill(b, st, at, e, h.rows))
				}
				return err
			}, nil)
		}
	}
	return err
}

func (p *Partition) fill(b *kv.Batch, st *layout.PartitionState, at base.Offset, e layout.IndexEntry, rows []holeRow) (err error) {
	var batch []byte
	records := int32(1)
	if e.Txn.IsMarker() && e.Records > 0 {
		marker := recordbatch.Marker{Commit: e.Txn == layout.TxnCommit, CoordinatorEpoch: e.CoordinatorEpoch}
		batch = recordbatch.BuildMarker(marker, e.ProducerID, e.ProducerEpoch, e.MaxTimestamp)
		recordbatch.SetBaseOffset(batch, at)
		recordbatch.SetLeaderEpoch(batch, e.Epoch)
	} else if batch, records, err = p.store.batchOfRows(at, &e, rows); err != nil {
		return err
	}
	st.RecordRewrite(int64(e.Size)-int64(len(batch)), int64(e.Records-records))
	e.Size, e.Records = int32(len(batch)), records
	position := cmp.Or(base.Offset(e.Position), at)
	return errors.Join(b.Set(keys.Entry(keys.KindData, p.id, position), batch), p.setIndex(b, at, &e))
}

// batchOfRows returns the batch for an index entry, with the records of those rows that lie within its offsets.
func (s *Store) batchOfRows(at base.Offset, e *layout.IndexEntry, rows []holeRow) (batch []byte, records int32, err error) {
	var kept recordbatch.Builder
	first := sort.Search(len(rows), func(i int) bool { return rows[i].offset >= at })
	for _, r := range rows[first:] {
		if r.offset > e.LastOffset(at) {
			break
		}
		var row layout.Row
		v, _, err := s.GetKey(r.key)
		if err = cmp.Or(err, rowError(row.Decode(v))); err != nil {
			return nil, 0, err
		}
		prefix := keys.OpenRowLen
		if keys.IsRow(r.key) {
			prefix = keys.RowLen
		} else if e.Txn == layout.TxnNone { // a salvage has merged the batch with others, so the record would look committed
			continue
		}
		record := recordbatch.Record{Timestamp: row.Timestamp, Key: r.key[prefix:], Value: row.Value, NumHeaders: row.NumHeaders, RawHeaders: row.Headers}
		if err := kept.AppendRecord(&record, int32(r.offset-at)); err != nil {
			return nil, 0, err
		}
	}
	records = int32(kept.Len())
	batch, err = kept.Refill(recordbatch.BuildEmpty(&recordbatch.Header{BaseOffset: at, LastOffsetDelta: e.LastOffsetDelta, LeaderEpoch: e.Epoch, MaxTimestamp: e.MaxTimestamp,
		ProducerID: e.ProducerID, ProducerEpoch: e.ProducerEpoch, BaseSequence: e.BaseSequence}, e.Txn != layout.TxnNone && !e.Txn.IsMarker()), int(e.Size))
	return batch, records, err
}
