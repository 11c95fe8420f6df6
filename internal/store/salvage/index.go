package salvage

import (
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// index derives the index entries from the batches.
func (r *refill) index(doubts spans) error {
	return r.eachPartition(doubts, func(id base.PartitionID) error {
		x := &indexer{refill: r, id: id, shard: r.members[id]}
		err := errors.Join(r.need(ownerSpan(keys.KindData, id)), r.need(ownerSpan(keys.KindState, id)), r.decodeState(keys.Partition(keys.KindState, id), &x.state))
		record, failed := r.shardRecord(x.shard)
		if err = errors.Join(err, failed); err == nil && record.Importing { // its batches and its index need not agree
			return r.loseReplica(x.shard)
		}
		for _, s := range doubts.within(ownerSpan(keys.KindIndex, id)) {
			switch {
			case err != nil:
			case r.members != nil && x.shard == 0: // the partition has left the node
				err = r.clear(s)
			default:
				err = errors.Join(x.run(s), r.commit())
			}
		}
		if err != nil || !x.changed {
			return err
		}
		if x.state.CompactedTo > x.state.LogStart { // the derived totals lack what compaction has removed
			if err := errors.Join(r.recount(id, &x.state), r.setState(id, &x.state)); err != nil {
				return err
			}
		}
		return r.loseReplica(x.shard)
	})
}

// indexer derives the index entries of one partition.
//
// A standalone batch has its offset in its key. A replicated one has only its position in the Raft log, so its offset is
// counted on from the batch before it. That is wrong if compaction has removed a batch between the two, which the next
// known offset reveals. The counted batches then become a single hole, because no record may appear at another offset.
type indexer struct {
	*refill
	id    base.PartitionID
	shard base.ShardID // 0 if the partition is standalone
	state layout.PartitionState

	prev    entry  // the last entry that was kept or derived
	counted *entry // the first of the entries up to prev whose offsets were counted, or nil
	changed bool
}

// run derives the entries of a span. Those before and after it are intact.
func (x *indexer) run(s span) error {
	whole := ownerSpan(keys.KindIndex, x.id)
	before, err := x.entryAt(span{whole.from, s.from}, (*pebble.Iterator).Last)
	if err != nil {
		return err
	}
	behind, err := x.entryAt(span{s.to, whole.to}, (*pebble.Iterator).First)
	if err != nil {
		return err
	}
	data, unindexed, err := x.appliedData()
	if err != nil {
		return err
	}
	x.prev = x.beforeFirst()
	if before != nil {
		x.prev, data.from = *before, keys.Entry(keys.KindData, x.id, before.position()+1)
	}
	if behind != nil {
		data.to = keys.Entry(keys.KindData, x.id, behind.position())
	}
	err = x.iterate(s, func(index *pebble.Iterator) error {
		index.First()
		err := x.each(data, func(batch *pebble.Iterator) error {
			position := keys.EntryOffset(batch.Key())
			if unindexed[position] {
				return nil
			}
			old, err := x.entryFor(index, position)
			if err != nil {
				return err
			}
			return x.add(batch, old)
		})
		if err == nil {
			_, err = x.entryFor(index, math.MaxInt64)
		}
		return err
	})
	if err != nil {
		return err
	}
	return x.confirmCount(behind)
}

// beforeFirst returns an entry that ends where the partition's first batch begins.
func (x *indexer) beforeFirst() entry {
	st := &x.state
	e := entry{at: st.LogStart - 1, IndexEntry: layout.IndexEntry{MaxTimestamp: math.MinInt64, Epoch: st.Epoch}}
	if st.CompactedTo <= st.LogStart { // every offset before the first batch was a record, and was trimmed
		e.at = min(st.LogStart, base.Offset(st.RecordsRemoved)) - 1
		e.BytesTotal, e.RecordsTotal = st.BytesRemoved, st.RecordsRemoved
	}
	return e
}

// entryFor advances index beyond a position, and returns the entry that has it, or nil. It deletes the entries that it
// skips: they have no batch, and are back because their deletion is lost.
func (x *indexer) entryFor(index *pebble.Iterator, position base.Offset) (found *entry, err error) {
	for ; index.Valid() && found == nil; index.Next() {
		e := new(entry)
		switch err := e.decode(index); {
		case err != nil:
			return nil, err
		case e.position() > position:
			return nil, nil
		case e.position() == position:
			found = e
		default:
			x.changed = true
			if err := x.delete(index.Key()); err != nil {
				return nil, err
			}
		}
	}
	return found, index.Error()
}

// add gives the batch at an iterator its entry. old is the one that it has, or nil. If the size differs, old is from
// before a compaction.
func (x *indexer) add(data *pebble.Iterator, old *entry) error {
	size, _, err := sizeAt(data)
	if err == nil && old != nil {
		err = x.confirmCount(old)
	}
	if err != nil {
		return err
	}
	if old != nil && int(old.Size) == size {
		x.prev = *old
		return nil
	}
	position := keys.EntryOffset(data.Key())
	batch, h, err := x.readBatch(data)
	if err != nil {
		return fmt.Errorf("reading the batch at position %d: %w", position, err)
	}
	var e entry
	if old != nil {
		e = *old
	} else if e, err = x.derive(position, batch, &h); err != nil {
		return err
	}
	e.Records, e.Size = h.NumRecords, int32(size)
	x.prev, x.changed = e, true
	return x.set(keys.Entry(keys.KindIndex, x.id, e.at), e.AppendTo(nil))
}

// derive returns the entry of the batch that follows x.prev.
func (x *indexer) derive(position base.Offset, batch []byte, h *recordbatch.Header) (entry, error) {
	prev := &x.prev
	e := entry{position, layout.IndexEntry{
		LastOffsetDelta: h.LastOffsetDelta, Records: h.NumRecords, Size: int32(len(batch)), Epoch: h.LeaderEpoch, MaxTimestamp: h.MaxTimestamp,
		BytesTotal: prev.BytesTotal + uint64(len(batch)), RecordsTotal: prev.RecordsTotal + uint64(h.NumRecords),
		ProducerID: recordbatch.NoProducerID, BaseSequence: recordbatch.NoSequence,
	}}
	if x.shard != 0 {
		e.at, e.Position, e.Epoch = prev.next(), base.RaftIndex(position), prev.Epoch
		e.AppendedAt = max(prev.AppendedAt, x.state.AppendedAt)
	}
	if prev.at/layout.TimeBlock == e.at/layout.TimeBlock {
		e.MaxTimestamp = max(e.MaxTimestamp, prev.MaxTimestamp)
	}
	kind, marker, err := layout.TxnKindOf(h, batch)
	if h.IsControl() && h.NumRecords == 0 { // compaction has removed the marker's record, and all of its transaction
		kind, err = layout.TxnCommit, nil
	}
	if h.HasProducerID() && h.BaseSequence >= 0 {
		e.ProducerID, e.ProducerEpoch, e.BaseSequence = h.ProducerID, h.ProducerEpoch, h.BaseSequence
	}
	e.SetTransaction(kind, h, marker)
	if x.shard != 0 && x.counted == nil {
		x.counted = new(e)
	}
	return e, err
}

// confirmCount checks the counted offsets against the next entry, which is nil at the end of the partition.
func (x *indexer) confirmCount(known *entry) error {
	first, st := x.counted, &x.state
	x.counted = nil
	if first == nil {
		return nil
	}
	end := x.prev.next()
	switch {
	case known != nil && known.at == end, known == nil && st.CompactedTo <= max(first.at, st.LogStart) && end >= st.Next:
		return nil
	case known != nil:
		end = known.at
	default:
		// Batches that were appended after the state was stored have no gaps. No offset beyond this one was ever used.
		end = max(first.at, st.Next) + end - first.at
	}
	if end <= first.at || end-first.at > math.MaxInt32 {
		return fmt.Errorf("%w: the batches from offset %d do not fit before offset %d", errSourceInDoubt, first.at, end)
	}
	last := x.prev
	gap := entry{first.at, layout.IndexEntry{
		LastOffsetDelta: int32(end - first.at - 1), Records: int32(last.RecordsTotal-first.RecordsTotal) + first.Records, Size: last.Size,
		Epoch: last.Epoch, MaxTimestamp: last.MaxTimestamp, BytesTotal: last.BytesTotal, RecordsTotal: last.RecordsTotal,
		ProducerID: recordbatch.NoProducerID, BaseSequence: recordbatch.NoSequence, Position: last.Position, AppendedAt: last.AppendedAt,
	}}
	x.prev, st.CompactedTo = gap, max(st.CompactedTo, st.LogStart+1)
	return errors.Join(
		x.clear(span{keys.Entry(keys.KindIndex, x.id, first.at), keys.Entry(keys.KindIndex, x.id, end)}),
		x.set(keys.Entry(keys.KindIndex, x.id, gap.at), gap.AppendTo(nil)),
		x.hole(x.id, gap.position(), int(gap.Size)),
	)
}

// appliedData returns the data keys that can have an index entry, and the positions among them that have none. In a
// replica, that excludes the batches that only the Raft log needs: those that are unapplied, trimmed or rejected.
func (x *indexer) appliedData() (data span, unindexed map[base.Offset]bool, err error) {
	data = ownerSpan(keys.KindData, x.id)
	if x.shard == 0 {
		return data, nil, nil
	}
	deferred := ownerSpan(keys.KindDeferred, x.shard)
	record, err := x.shardRecord(x.shard)
	if err = errors.Join(err, x.need(deferred), x.need(ownerSpan(keys.KindShard, x.shard))); err != nil {
		return data, nil, err
	}
	data.to, unindexed = keys.Position(x.id, record.Applied+1), make(map[base.Offset]bool)
	err = x.each(deferred, func(it *pebble.Iterator) error {
		position, id, kind := keys.ParseDeferred(it.Key())
		switch {
		case id != x.id:
		case kind == keys.DeferredOne:
			unindexed[base.Offset(position)] = true
		default:
			data.from = keys.Position(x.id, position+1)
		}
		return nil
	})
	return data, unindexed, err
}
