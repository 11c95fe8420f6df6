package salvage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// loadMembers sets r.members, which stays nil in a standalone store.
func (r *refill) loadMembers() error {
	shards, err := r.shards(spans{kindSpan(keys.KindShard)})
	if err != nil || len(shards) == 0 {
		return err
	}
	r.members = make(map[base.PartitionID]base.ShardID)
	return r.each(kindSpan(keys.KindMember), func(it *pebble.Iterator) error {
		r.members[base.PartitionID(numberAt(it.Key(), keys.ShardLen))] = ownerOf[base.ShardID](it.Key())
		return nil
	})
}

// shards returns the shards that can have keys in doubts, whether or not some are left.
func (r *refill) shards(doubts spans) ([]base.ShardID, error) {
	return owners[base.ShardID](r, doubts, keys.KindShard, keys.KindRaftMeta, keys.KindRaftEntry, keys.KindMember)
}

// shardMembers restores the lists of partitions from the partition states, which name their shards.
func (r *refill) shardMembers(doubts spans) error {
	err := r.need(kindSpan(keys.KindState))
	for _, s := range doubts {
		err = errors.Join(err, r.clear(s))
	}
	if err != nil {
		return err
	}
	return r.each(kindSpan(keys.KindState), func(it *pebble.Iterator) error {
		var st layout.PartitionState
		err := r.decodeState(it.Key(), &st)
		if key := keys.Member(st.Shard, ownerOf[base.PartitionID](it.Key())); err == nil && st.Shard != 0 && doubts.contains(key) {
			return r.set(key, []byte{layout.MemberVersion})
		}
		return err
	})
}

// raftKeys is the rule for the keys of a shard that nothing else repeats.
func (r *refill) raftKeys(doubts spans) error {
	ids, err := r.shards(doubts)
	for _, id := range ids {
		err = errors.Join(err, r.loseReplica(id))
	}
	return err
}

// deferredRemovals finds the batches that only a Raft log still needs: those of applied entries that have no index entry,
// because they were rejected, trimmed or deleted with their partition.
func (r *refill) deferredRemovals(doubts spans) error {
	ids, err := r.shards(doubts)
	for _, s := range doubts {
		err = errors.Join(err, r.clear(s))
	}
	for _, id := range ids {
		err = errors.Join(err, r.deferUnindexed(id))
	}
	return err
}

func (r *refill) deferUnindexed(shard base.ShardID) error {
	record, err := r.shardRecord(shard)
	if err != nil {
		return err
	}
	if record.Importing || r.need(kindSpan(keys.KindIndex)) != nil || r.need(ownerSpan(keys.KindShard, shard)) != nil {
		return r.loseReplica(shard) // a batch without an index entry may be live
	}
	indexed := make(map[base.PartitionID]map[base.RaftIndex]bool)
	var e layout.RaftEntry
	var first base.RaftIndex // of the log; another replica's log in the same shard starts the search again
	return r.each(ownerSpan(keys.KindRaftEntry, shard), func(it *pebble.Iterator) error {
		index := keys.RaftEntryIndex(it.Key())
		v, err := it.ValueAndErr()
		if err != nil || index > record.Applied || e.Decode(v) != nil {
			return err
		}
		if first == 0 || index < first {
			first = index
			clear(indexed)
		}
		for _, p := range e.Payloads {
			if indexed[p.Partition] == nil {
				indexed[p.Partition], err = r.positionsFrom(p.Partition, first)
			}
			if err == nil && !indexed[p.Partition][index] {
				err = r.deferRemoval(shard, index, p)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// deferRemoval has a payload removed with its Raft entry. If no earlier batch of the partition is live, they are all removed
// then, including those that have already left the log.
func (r *refill) deferRemoval(shard base.ShardID, index base.RaftIndex, p layout.Payload) error {
	oldest, err := r.entryAt(ownerSpan(keys.KindIndex, p.Partition), (*pebble.Iterator).First)
	if err != nil {
		return err
	}
	kind := keys.DeferredOne
	if oldest == nil || base.RaftIndex(oldest.position()) > index {
		kind = keys.DeferredAll
	}
	return r.set(keys.Deferred(shard, index, p.Partition, kind), binary.AppendUvarint(nil, uint64(p.Size)))
}

// positionsFrom returns the positions of a partition's index entries, from a Raft index on.
func (r *refill) positionsFrom(id base.PartitionID, first base.RaftIndex) (map[base.RaftIndex]bool, error) {
	positions := make(map[base.RaftIndex]bool)
	return positions, r.iterate(ownerSpan(keys.KindIndex, id), func(it *pebble.Iterator) error {
		var e entry
		for ok := it.Last(); ok; ok = it.Prev() {
			if err := e.decode(it); err != nil || base.RaftIndex(e.position()) < first {
				return err
			}
			positions[base.RaftIndex(e.position())] = true
		}
		return nil
	})
}

// appliedIndexes stores a lower bound of each applied index: no batch of a later entry is in the index. It matters only
// if the owner of a shard's only replica accepts the loss.
func (r *refill) appliedIndexes(doubts spans) error {
	ids, err := r.shards(doubts)
	if err != nil {
		return err
	}
	applied := make(map[base.ShardID]base.RaftIndex)
	for id, shard := range r.members {
		last, err := r.entryAt(ownerSpan(keys.KindIndex, id), (*pebble.Iterator).Last)
		if err != nil {
			return err
		}
		if last != nil {
			applied[shard] = max(applied[shard], last.Position)
		}
	}
	for _, id := range ids {
		if !doubts.contains(keys.Shard(keys.KindShard, id)) {
			continue
		}
		record, err := r.shardRecord(id)
		record.Applied = max(record.Applied, applied[id])
		err = errors.Join(err, r.each(ownerSpan(keys.KindRaftMeta, id), func(it *pebble.Iterator) error {
			if it.Key()[keys.ReplicaLen] != keys.RaftStart {
				return nil
			}
			first, _, err := layout.DecodeRaftStart(it.Value())
			record.Applied = max(record.Applied+1, first) - 1
			return err
		}))
		if err = errors.Join(err, r.set(keys.Shard(keys.KindShard, id), record.Encode()), r.loseReplica(id)); err != nil {
			return err
		}
	}
	return nil
}

func (r *refill) shardRecord(id base.ShardID) (record layout.ShardRecord, err error) {
	v, err := r.get(keys.Shard(keys.KindShard, id))
	if v != nil && record.Decode(v) != nil {
		return record, fmt.Errorf("%w: the applied index of shard %d cannot be decoded", storetype.ErrCorrupt, id)
	}
	return record, err
}

// payloads compares the data keys with the Raft logs, which have a checksum of each payload.
func (r *refill) payloads(doubts spans) error {
	var e layout.RaftEntry
	return r.each(kindSpan(keys.KindRaftEntry), func(it *pebble.Iterator) error {
		v, err := it.ValueAndErr()
		if err != nil || e.Decode(v) != nil {
			return err
		}
		shard, index := ownerOf[base.ShardID](it.Key()), keys.RaftEntryIndex(it.Key())
		for _, p := range e.Payloads {
			if key := keys.Position(p.Partition, index); !doubts.contains(key) {
				continue
			} else if intact, err := r.hasPayload(key, p); err != nil {
				return err
			} else if intact {
				continue
			}
			record, err := r.shardRecord(shard)
			if index > record.Applied {
				err = errors.Join(err, r.loseReplica(shard))
			}
			if err = errors.Join(err, r.hole(p.Partition, base.Offset(index), p.Size)); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *refill) hasPayload(key []byte, p layout.Payload) (intact bool, err error) {
	err = r.each(span{key, after(key)}, func(data *pebble.Iterator) error {
		batch, _, err := r.readBatch(data)
		intact = err == nil && crc32.Checksum(batch, crc32.MakeTable(crc32.Castagnoli)) == p.CRC
		if IsDamage(err) || errors.Is(err, recordbatch.ErrCorrupt) {
			return nil
		}
		return err
	})
	return intact, err
}

// loseReplicaWith is loseReplica for a shard that has a setting.
func (r *refill) loseReplicaWith(shard base.ShardID, setting string) error {
	v, err := r.get(keys.ShardSetting(shard, setting))
	if v == nil {
		return err
	}
	return r.loseReplica(shard)
}

// loseReplica marks the replicas of a shard as lost, or replica 0 if no key tells their ids. It does nothing for shard 0.
func (r *refill) loseReplica(shard base.ShardID) error {
	if shard == 0 {
		return nil
	}
	r.lossy = true
	var replicas []base.ReplicaID
	for _, kind := range []byte{keys.KindRaftMeta, keys.KindRaftEntry} {
		err := r.iterate(ownerSpan(kind, shard), func(it *pebble.Iterator) error {
			for ok := it.First(); ok; ok = it.SeekGE(keys.Replica(kind, shard, replicas[len(replicas)-1]+1)) {
				replicas = append(replicas, base.ReplicaID(numberAt(it.Key(), keys.ShardLen)))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if len(replicas) == 0 {
		replicas = []base.ReplicaID{0}
	}
	for _, id := range replicas {
		if err := r.set(keys.RaftMeta(shard, id, keys.RaftCorrupt), []byte(layout.LostReplica)); err != nil {
			return err
		}
	}
	return nil
}
