package salvage

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/producers"
)

// states restores the partition states from their copies and the index.
func (r *refill) states(doubts spans) error {
	if err := r.need(kindSpan(keys.KindMember)); err != nil {
		return err
	}
	return r.eachPartition(doubts, func(id base.PartitionID) error {
		key := keys.Partition(keys.KindState, id)
		var st, spare layout.PartitionState
		first, err := r.entryAt(ownerSpan(keys.KindIndex, id), (*pebble.Iterator).First)
		snapshot, failed := r.get(keys.Partition(keys.KindProducers, id))
		err = errors.Join(err, failed, r.need(ownerSpan(keys.KindProducers, id)), r.decodeState(key, &st), r.decodeState(keys.StateCopy(id), &spare))
		if err != nil || !doubts.contains(key) {
			return err
		}
		// Every trim leaves a producer snapshot, so a standalone partition without either has no state.
		shard := r.members[id]
		if shard == 0 && (r.members != nil || first == nil && snapshot == nil) {
			return r.delete(key)
		}
		if st.BytesTotal <= spare.BytesTotal && st.LogStart <= spare.LogStart { // the copy is the newer one
			st = spare
		}
		st.Shard, st.TracksLast = shard, false
		if snapshot != nil {
			end, err := new(producers.Table).Decode(snapshot)
			if err != nil {
				return fmt.Errorf("%w: %w", storetype.ErrCorrupt, err)
			}
			st.Next = max(st.Next, end)
		}
		switch {
		case first == nil:
			st.LogStart = st.Next
		case spare.Next == 0: // only an earlier version has trimmed the partition, or a Raft snapshot has brought it
			st.LogStart = max(st.LogStart, first.at)
		}
		st.CompactedTo = max(st.CompactedTo, st.LogStart)
		return errors.Join(r.recount(id, &st), r.setState(id, &st), r.loseReplica(shard))
	})
}

// decodeState leaves st as it is if the key does not exist.
func (r *refill) decodeState(key []byte, st *layout.PartitionState) error {
	v, err := r.get(key)
	if v != nil && st.Decode(v) != nil {
		return fmt.Errorf("%w: the partition state cannot be decoded", storetype.ErrCorrupt)
	}
	return err
}

func (r *refill) setState(id base.PartitionID, st *layout.PartitionState) error {
	v := st.Encode()
	return errors.Join(r.set(keys.Partition(keys.KindState, id), v), r.set(keys.StateCopy(id), v))
}

// recount makes the totals of a state agree with the index.
func (r *refill) recount(id base.PartitionID, st *layout.PartitionState) error {
	var bytes, records uint64
	err := r.eachEntry(ownerSpan(keys.KindIndex, id), func(e *entry) error {
		bytes, records = bytes+uint64(e.Size), records+uint64(e.Records)
		st.BytesTotal, st.RecordsTotal = max(st.BytesTotal, e.BytesTotal, bytes), max(st.RecordsTotal, e.RecordsTotal, records)
		st.Next, st.Epoch = max(st.Next, e.next()), max(st.Epoch, e.Epoch)
		return nil
	})
	st.BytesRemoved, st.RecordsRemoved = st.BytesTotal-bytes, st.RecordsTotal-records
	return err
}

// producers deletes the producer snapshots, so that the store reads the producers from the whole index. The other keys
// of that kind are optional.
func (r *refill) producers(doubts spans) error {
	return r.eachPartition(doubts, func(id base.PartitionID) error {
		v, err := r.get(keys.Partition(keys.KindState, id))
		if err = errors.Join(err, r.clear(ownerSpan(keys.KindProducers, id)), r.loseReplica(r.members[id])); err != nil || v == nil {
			return err
		}
		return r.set(keys.StateCopy(id), v)
	})
}

// aborted finds the aborted transactions in the index.
func (r *refill) aborted(doubts spans) error {
	return r.eachPartition(doubts, func(id base.PartitionID) error {
		for _, s := range doubts.within(ownerSpan(keys.KindAborted, id)) {
			if err := r.clear(s); err != nil {
				return err
			}
		}
		open := make(map[int64]base.Offset) // the first offset of each producer's transaction
		return r.eachEntry(ownerSpan(keys.KindIndex, id), func(e *entry) error {
			first, isOpen := open[e.ProducerID]
			if !e.Txn.IsMarker() {
				if e.Txn != layout.TxnNone && !isOpen {
					open[e.ProducerID] = e.at
				}
				return nil
			}
			delete(open, e.ProducerID)
			key := keys.Entry(keys.KindAborted, id, e.at)
			if e.Txn != layout.TxnAbort || !isOpen || !doubts.contains(key) {
				return nil
			}
			stable := slices.Min(slices.AppendSeq([]base.Offset{e.next()}, maps.Values(open)))
			return r.set(key, (&layout.Aborted{Marker: e.at, Producer: e.ProducerID, First: first, Stable: stable}).Encode())
		})
	})
}

// rows deletes the rows. The store builds those of a standalone table when it opens the partition.
func (r *refill) rows(doubts spans) error {
	return r.eachPartition(doubts, func(id base.PartitionID) error {
		return errors.Join(r.clear(ownerSpan(keys.KindRows, id)), r.loseReplicaWith(r.members[id], layout.TransactionsSetting))
	})
}

// shares deletes the state of each share group that can have keys in doubts. It cannot list the groups, of which
// nothing may be left, and so marks their partitions.
func (r *refill) shares(doubts spans) error {
	var lost, all layout.LostShares
	for _, s := range doubts {
		if group, ok := keys.ShareGroup(s.from); ok {
			s.from = keys.Share(ownerOf[base.PartitionID](s.from), group)
		}
		if group, ok := keys.ShareGroup(s.to); ok {
			if prefix := keys.Share(ownerOf[base.PartitionID](s.to), group); !slices.Equal(s.to[len(prefix):], queue.HeadKey()) {
				s.to = append(prefix, queue.KeysEnd()...)
			}
		}
		first, last := s.owners()
		lost = append(lost, [2]base.PartitionID{base.PartitionID(first), base.PartitionID(last)})
		if err := r.clear(s); err != nil {
			return err
		}
	}
	if r.members != nil {
		return r.eachPartition(doubts, func(id base.PartitionID) error { return r.loseReplicaWith(r.members[id], layout.SharesSetting) })
	}
	r.lossy = true
	return r.alterSetting(layout.LostSharesSetting, &all, func() { all = append(all, lost...) })
}
