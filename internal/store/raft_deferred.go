package store

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// Kinds of deferred removal. A deferred removal runs once the Raft log has no entries at or below
// its position.
const (
	deferredOne byte = 1 // the partition's data at the position
	deferredAll byte = 2 // the partition's data up to and including the position
)

// removeDeferred adds to b the deferred removals at or below index. A removal that is deferred
// concurrently, based on the old log bounds, waits for the next call.
//
// The caller must call written after writing b, to record the reclaimable space.
func (s *Store) removeDeferred(b *pebble.Batch, id base.ShardID, index base.RaftIndex) (written func(), err error) {
	defer s.recoverPanic("reading deferred removals", &err)
	type removed struct {
		p     base.PartitionID
		upTo  base.RaftIndex
		bytes int64
	}
	var all []removed
	written = func() {
		for _, r := range all {
			s.garbage.add(r.p, r.bytes, base.Offset(r.upTo)+1, s.sizeIfOpen(r.p))
		}
	}
	from, to := keys.Shard(keys.KindDeferred, id), keys.DeferredEnd(id, index)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, s.readError("deferred removals", err)
	}
	defer func() { err = errors.Join(err, s.readError("deferred removals", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		k := it.Key()
		if len(k) != keys.DeferredLen {
			return nil, &CorruptLogError{Shard: id, Cause: errors.New("malformed deferred removal key")}
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, s.readError("deferred removals", err)
		}
		d := binfmt.NewDecoder(v)
		r := removed{bytes: int64(d.UvarintUpTo(math.MaxInt64))}
		if d.Failed() {
			return nil, &CorruptLogError{Shard: id, Cause: errors.New("malformed deferred removal")}
		}
		position := base.RaftIndex(binary.BigEndian.Uint64(k[9:]))
		p := base.PartitionID(binary.BigEndian.Uint64(k[17:]))
		switch k[25] {
		case deferredOne:
			err = b.Delete(keys.Position(p, position), nil)
		case deferredAll:
			err = b.DeleteRange(keys.Position(p, 0), keys.Position(p, position+1), nil)
		default:
			err = &CorruptLogError{Shard: id, Cause: errors.New("unknown kind of deferred removal")}
		}
		// Delete keys individually, because a removal may be added between this scan and the write.
		if err = errors.Join(err, b.Delete(k, nil)); err != nil {
			return nil, err
		}
		r.p, r.upTo = p, position
		all = append(all, r)
	}
	return written, nil
}

// sizeIfOpen returns the size of a partition, or 0 if it is not open.
func (s *Store) sizeIfOpen(id base.PartitionID) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.partitions[id]; p != nil {
		return p.SizeBytes()
	}
	return 0
}

// deferRemoval records in b that p's data is to be deleted once the Raft log is compacted past
// position.
func deferRemoval(b *pebble.Batch, id base.ShardID, position base.RaftIndex, p base.PartitionID, kind byte, bytes int64) error {
	return b.Set(keys.Deferred(id, position, p, kind), binary.AppendUvarint(nil, uint64(max(0, bytes))), nil)
}

// DeferredBytes returns the approximate bytes of a shard's partition data whose deletion waits for
// Raft log compaction.
func (s *Store) DeferredBytes(id base.ShardID) (int64, error) {
	bytes, _, err := s.deferred(id)
	return bytes, err
}

// HeldByLog returns the approximate bytes that can be reclaimed once a shard's Raft log is
// compacted up to and including the returned index: deferred removals, and garbage that shares a
// file with the log's batches.
func (s *Store) HeldByLog(id base.ShardID) (bytes int64, index base.RaftIndex, err error) {
	bytes, index, err = s.deferred(id)
	s.garbage.mu.Lock()
	pin := s.garbage.pins[id]
	s.garbage.mu.Unlock()
	if pin.bytes > 0 && pin.index >= s.firstLogged(id) {
		bytes, index = bytes+pin.bytes, max(index, pin.index)
	}
	return bytes, index, err
}

// LoggedBytes returns the size of a partition's batches that are still in the Raft log, and so cannot
// be compacted. It returns 0 for a partition that is not open.
func (s *Store) LoggedBytes(id base.PartitionID) (bytes int64, err error) {
	s.mu.Lock()
	p := s.partitions[id]
	s.mu.Unlock()
	if p == nil || p.CompactedTo() >= p.HighWatermark() {
		return 0, nil
	}
	from, err := p.unloggedEnd()
	hw := p.HighWatermark()
	if err != nil || from >= hw {
		return 0, err
	}
	if err := s.beginRead(); err != nil {
		return 0, err
	}
	defer s.endRead()
	defer p.recoverPanic(&err)
	it, err := s.db.NewIter(p.bounds(keys.KindIndex, from, hw))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var first, last layout.IndexEntry
	if !it.First() {
		return 0, nil
	}
	if err := p.decodeIndex(it, &first); err != nil || !it.Last() {
		return 0, err
	}
	if err := p.decodeIndex(it, &last); err != nil {
		return 0, err
	}
	return int64(last.BytesTotal-first.BytesTotal) + int64(first.Size), nil
}

func (s *Store) deferred(id base.ShardID) (total int64, last base.RaftIndex, err error) {
	if err := s.beginRead(); err != nil {
		return 0, 0, err
	}
	defer s.endRead()
	defer s.recoverPanic("reading deferred removals", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: keys.Shard(keys.KindDeferred, id), UpperBound: keys.ShardEnd(keys.KindDeferred, id)})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		if n, k := binary.Uvarint(it.Value()); k > 0 && len(it.Key()) == keys.DeferredLen {
			total += int64(n)
			last = base.RaftIndex(binary.BigEndian.Uint64(it.Key()[9:]))
		}
	}
	return total, last, it.Error()
}
