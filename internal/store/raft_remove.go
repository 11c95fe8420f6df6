package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// RemoveLogTo removes the entries up to and including index from a replica's Raft log, and the
// partition data that was retained only for them: trimmed and rejected batches. An index past the
// last entry empties the log. When RemoveLogTo returns, the removal and all earlier applies are
// durable.
//
// If the range has an unapplied entry with a payload, RemoveLogTo removes nothing and returns
// ErrNotApplied.
func (s *Store) RemoveLogTo(id base.ShardID, replica base.ReplicaID, index base.RaftIndex) error {
	return s.removeLogTo(id, replica, index, true)
}

// DropLogTo is like RemoveLogTo for a shard without partitions, whose applied index only the caller
// knows. Earlier releases mistook part of some such entries for a payload; these payloads are
// deleted too.
func (s *Store) DropLogTo(id base.ShardID, replica base.ReplicaID, index base.RaftIndex) error {
	return s.removeLogTo(id, replica, index, false)
}

func (s *Store) removeLogTo(id base.ShardID, replica base.ReplicaID, index base.RaftIndex, partitions bool) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	sh, err := s.shard(id)
	if err != nil {
		return err
	}
	l, err := s.raftLog(id, replica)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	index = min(index, l.next.last)
	if index < l.next.first || l.removed {
		return s.diskErr()
	}
	// A crash loses a suffix of the WAL, so losing the applied index also loses this removal. Only
	// the order of the two writes matters.
	applied := base.RaftIndex(sh.applied.Load())
	next := l.next
	next.first, next.applied = index+1, min(applied, index)
	var removed func()
	err = s.writeDirectly(true, func(b *pebble.Batch) (err error) {
		err = l.scan(s, max(next.applied+1, l.next.first), index, func(at base.RaftIndex, e *layout.RaftEntry) (bool, error) {
			switch {
			case !e.HasPayload:
				return true, nil
			case partitions:
				return false, fmt.Errorf("%w: shard %d replica %d, entry %d, applied up to %d", ErrNotApplied, id, replica, at, applied)
			}
			return true, b.Delete(keys.Position(e.Partition, at), nil)
		})
		if err != nil {
			return err
		}
		removed, err = s.removeDeferred(b, id, index)
		return errors.Join(err,
			b.DeleteRange(keys.RaftEntry(id, replica, 0), keys.RaftEntry(id, replica, index+1), nil),
			b.Set(keys.RaftMeta(id, replica, keys.RaftStart), layout.EncodeRaftStart(next.first, next.applied), nil),
		)
	})
	if err == nil {
		l.next = next
		l.publishLocked()
		removed()
	}
	return err
}

// RemoveReplica durably deletes a replica's Raft log and its unapplied payloads. The partitions
// remain until RemoveShard.
func (s *Store) RemoveReplica(id base.ShardID, replica base.ReplicaID) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	l, err := s.raftLog(id, replica)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.removed {
		return nil
	}
	var removed func()
	err = s.writeDirectly(true, func(b *pebble.Batch) (err error) {
		removed, err = s.removeDeferred(b, id, math.MaxUint64)
		dropped := l.dropPayloads(s, b, l.next.first, l.next.last, false)
		if errors.Is(dropped, ErrCorrupt) {
			dropped = nil // the payloads are deleted with their partitions
		}
		return errors.Join(err, dropped,
			b.DeleteRange(keys.Replica(keys.KindRaftMeta, id, replica), append(keys.Replica(keys.KindRaftMeta, id, replica), 0xff), nil),
			b.DeleteRange(keys.RaftEntry(id, replica, 0), keys.RaftEntryEnd(id, replica), nil),
		)
	})
	if err != nil {
		return err
	}
	removed()
	l.removed = true
	s.raft.mu.Lock()
	delete(s.raft.logs, raftLogID{id, replica})
	s.raft.mu.Unlock()
	return nil
}

// RemoveShard durably deletes a shard's partitions, settings and applied index. Later reads of the
// partitions return ErrPartitionDropped. It returns ErrReplicaExists unless the shard's replicas
// have been removed first. It is idempotent.
func (s *Store) RemoveShard(id base.ShardID) error {
	members, err := s.removeShard(id)
	if err != nil {
		return err
	}
	// Leftovers use disk space and make Pebble's compactions back off.
	if err := s.replicaRemoved(id, members); err != nil {
		s.opts.Logger.Warn("removing corrupt shard data failed", "shard", id, "err", err)
	}
	return nil
}

// removeShard is RemoveShard without the removal of corrupt data. It returns the shard's former
// partitions.
func (s *Store) removeShard(id base.ShardID) (members []base.PartitionID, err error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	sh, err := s.shard(id)
	if err != nil {
		return nil, err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	replicas, err := s.replicasOf(id)
	if err != nil {
		return nil, err
	}
	if len(replicas) > 0 {
		return nil, fmt.Errorf("%w: shard %d replica %d", ErrReplicaExists, id, replicas[0].Replica)
	}
	if members, err = s.members(s.db, id); err != nil {
		return nil, err
	}
	// A concurrent reader must not mistake the deleted data for a gap left by compaction.
	begun := !sh.importing()
	if begun {
		sh.imports.Add(1)
	}
	var removed func()
	err = s.writeDirectly(true, func(b *pebble.Batch) (err error) {
		for _, p := range members {
			if err := s.removeKeys(b, p, true); err != nil {
				return err
			}
		}
		for _, kind := range []byte{keys.KindMember, keys.KindShardSetting} {
			if err := b.DeleteRange(keys.Shard(kind, id), keys.ShardEnd(kind, id), nil); err != nil {
				return err
			}
		}
		removed, err = s.removeDeferred(b, id, math.MaxUint64)
		return errors.Join(err, b.Delete(keys.Shard(keys.KindShard, id), nil))
	})
	if err != nil {
		if begun {
			sh.imports.Add(1) // nothing was deleted, or the store has failed
		}
		return nil, err
	}
	removed()
	// The next Open removes any leftovers.
	if err := s.dropStaged(id, func(base.RaftIndex) bool { return true }); err != nil {
		s.opts.Logger.Warn("removing staged shard data failed", "shard", id, "err", err)
	}
	s.sweepSegments()
	for _, m := range members {
		s.mu.Lock()
		p := s.partitions[m]
		s.mu.Unlock()
		if p != nil && p.sh == sh {
			p.app.dropped = true
			(&touched{p: p, dropped: true, garbage: uint64(p.SizeBytes())}).publishRemoval()
		} else {
			s.garbage.add(m, reclaimDueBytes, math.MaxInt64, 0) // the size is unknown
		}
	}
	sh.applied.Store(0)
	if sh.importing() {
		sh.imports.Add(1)
	}
	if sh.regressed != nil {
		s.raft.mu.Lock()
		delete(s.raft.shards, id) // no caller was able to use it
		s.raft.mu.Unlock()
	}
	return members, nil
}

// sweepShards removes the shards that have no local replica, which remain if an earlier run stopped
// between removing the replica and removing the partitions.
func (s *Store) sweepShards() error {
	ids, err := s.shardIDs()
	if err != nil {
		return err
	}
	for _, id := range ids {
		replicas, err := s.replicasOf(id)
		if err == nil && len(replicas) == 0 {
			err = s.RemoveShard(id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shardIDs returns the shards that have applied at least one entry.
func (s *Store) shardIDs() (out []base.ShardID, err error) {
	defer s.recoverPanic("reading the shards", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindShard}, UpperBound: []byte{keys.KindShard + 1}})
	if err != nil {
		return nil, s.readError("the shards", err)
	}
	defer func() { err = errors.Join(err, s.readError("the shards", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		out = append(out, base.ShardID(binary.BigEndian.Uint64(it.Key()[1:])))
	}
	return out, nil
}

// firstLogged returns the first index that is still in a Raft log of the shard. Payloads from that
// index on must remain as proposed.
func (s *Store) firstLogged(id base.ShardID) base.RaftIndex {
	s.raft.mu.Lock()
	defer s.raft.mu.Unlock()
	first := base.RaftIndex(math.MaxUint64)
	for k, l := range s.raft.logs {
		// A log that never had an entry may belong to a removed replica that was queried later.
		if b := l.written.Load(); k.shard == id && b.last > 0 {
			first = min(first, b.first)
		}
	}
	return first
}
