package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
)

// View is a point-in-time view of a shard's partitions at one applied index. It keeps deleted data
// on disk, so close it promptly.
//
// A View is safe for concurrent use. Its methods return ErrClosed once the View or the Store is
// closed.
type View struct {
	s        *Store
	sh       *shard
	applied  base.RaftIndex
	imports  uint64 // sh.imports
	files    *vlog.Epoch
	snapshot *pebble.Snapshot
}

// View returns a View of a shard's current state, after waiting for a running Apply. It returns
// ErrClosed, ErrFailed, ErrShardImporting or ErrAppliedRegressed.
func (s *Store) View(id base.ShardID) (*View, error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	sh, err := s.shard(id)
	if err == nil {
		err = errors.Join(sh.regressed, s.diskErr())
	}
	if err != nil {
		return nil, err
	}
	if sh.importing() {
		return nil, ErrShardImporting // an import may hold sh.mu for a long time
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.importing() {
		return nil, ErrShardImporting
	}
	v := &View{s: s, sh: sh, applied: base.RaftIndex(sh.applied.Load()), imports: sh.imports.Load()}
	v.files = s.values.Files.Hold()
	v.snapshot = s.db.NewSnapshot()
	s.raft.mu.Lock()
	if s.raft.views == nil {
		s.raft.views = make(map[*View]struct{})
	}
	s.raft.views[v] = struct{}{}
	s.raft.mu.Unlock()
	return v, nil
}

// Applied returns the View's applied index.
func (v *View) Applied() base.RaftIndex { return v.applied }

// Shard returns the View's shard.
func (v *View) Shard() base.ShardID { return v.sh.id }

// Close releases the View. It is idempotent, but must not be called concurrently with the View's
// other methods.
func (v *View) Close() (err error) {
	if v.s.beginRead() != nil {
		return nil // Store.Close has released the View
	}
	defer v.s.endRead()
	defer v.s.recoverPanic("closing a view", &err)
	v.s.raft.mu.Lock()
	_, open := v.s.raft.views[v]
	delete(v.s.raft.views, v)
	v.s.raft.mu.Unlock()
	if !open {
		return nil
	}
	err = v.snapshot.Close()
	v.s.values.Files.Release(v.files)
	return err
}

// begin keeps the View usable until v.s.endRead.
func (v *View) begin() error {
	if err := v.s.beginRead(); err != nil {
		return err
	}
	v.s.raft.mu.Lock()
	_, open := v.s.raft.views[v]
	v.s.raft.mu.Unlock()
	if !open {
		v.s.endRead()
		return ErrClosed
	}
	return nil
}

// partition loads a private copy of a partition as of the View.
func (v *View) partition(id base.PartitionID) (*Partition, error) {
	p := &Partition{id: id, store: v.s, sh: v.sh}
	if err := p.loadFrom(v.snapshot); err != nil {
		return nil, err
	}
	return p, nil
}

// settings calls fn for each shard setting in name order. The slices are valid until fn returns.
func (v *View) settings(fn func(name, value []byte) error) (err error) {
	it, err := v.snapshot.NewIter(&pebble.IterOptions{
		LowerBound: keys.Shard(keys.KindShardSetting, v.sh.id), UpperBound: keys.ShardEnd(keys.KindShardSetting, v.sh.id),
	})
	if err != nil {
		return v.s.readError("shard settings", err)
	}
	defer func() { err = errors.Join(err, v.s.readError("shard settings", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return v.s.readError("shard settings", err)
		}
		if err := fn(it.Key()[keys.ShardLen:], value); err != nil {
			return err
		}
	}
	return nil
}
