package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

// Replicated returns a replicated partition. It returns ErrUnknownPartition if no local shard has
// the id, and ErrShardImporting while a Raft snapshot is being installed.
//
// A replicated partition is read and compacted like any other; all other changes come from the
// shard's commands. Its high watermark is the end of the locally applied batches.
func (s *Store) Replicated(id base.PartitionID) (*Partition, error) {
	p, hidden, err := s.lookup(id)
	switch {
	case err != nil:
		return nil, err
	case p == nil || p.sh == nil || hidden:
		return nil, ErrUnknownPartition
	case p.sh.importing():
		return nil, ErrShardImporting
	}
	return p, nil
}

// Importing reports whether the partition is being replaced by a Raft snapshot or removed. Reads
// return ErrShardImporting meanwhile, and watchers are notified afterwards.
func (p *Partition) Importing() bool { return p.sh != nil && p.sh.importing() }

// lookup returns the partition with the given id, or nil if it is neither open nor on disk.
func (s *Store) lookup(id base.PartitionID) (p *Partition, hidden bool, err error) {
	if err := s.beginRead(); err != nil {
		return nil, false, err
	}
	defer s.endRead()
	defer s.recoverPanic("opening a partition", &err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.partitions[id]; p != nil {
		return p, p.hidden, nil
	}
	if ok, err := s.stored(id); err != nil || !ok {
		return nil, false, err
	}
	p = &Partition{id: id, store: s}
	if err := p.load(); err != nil {
		if pebble.IsCorruptionError(err) && !errors.Is(err, ErrCorrupt) {
			err = s.readError("the partition", err)
		}
		return nil, false, err
	}
	s.partitions[id] = p
	return p, false, nil
}

// stored reports whether a partition exists on disk.
func (s *Store) stored(id base.PartitionID) (ok bool, err error) {
	// A replicated partition has a state record from its creation; others may have only batches.
	if _, ok, err := s.get(keys.Partition(keys.KindState, id)); err != nil || ok {
		return ok, err
	}
	it, err := s.db.NewIter(&pebble.IterOptions{
		LowerBound: keys.Partition(keys.KindIndex, id), UpperBound: keys.PartitionEnd(keys.KindIndex, id),
	})
	if err != nil {
		return false, s.readError("the index", err)
	}
	ok = it.First()
	return ok, s.readError("the index", it.Close())
}

// vacate frees an id for a replicated partition. An existing handle for the id stays empty and
// rejects appends. vacate returns ErrPartitionExists if the id is in use.
func (s *Store) vacate(id base.PartitionID) error {
	old, err := s.Partition(id)
	if err != nil {
		return err
	}
	if old.sh != nil {
		return ErrPartitionExists
	}
	t := &task{wake: make(chan signal, 1), build: func(*pebble.Batch) error {
		if old.app.Next > 0 {
			return ErrPartitionExists
		}
		old.app.dropped = true
		return nil
	}}
	if err := s.commit(t); err != nil {
		return err
	}
	s.Forget(old)
	return nil
}

// Shard returns the partition's shard, or 0 if the partition is not replicated.
func (p *Partition) Shard() base.ShardID {
	if p.sh == nil {
		return 0
	}
	return p.sh.id
}

// reload reloads the in-memory state from disk. It requires sh.mu.
func (p *Partition) reload() (err error) {
	defer p.recoverPanic(&err)
	p.app.reset()
	return p.load()
}

// removeKeys deletes a partition's keys, including its batches if data is set.
func (s *Store) removeKeys(b *pebble.Batch, id base.PartitionID, data bool) (err error) {
	for _, kind := range s.kinds() {
		if data || kind != keys.KindData {
			err = errors.Join(err, b.DeleteRange(keys.Partition(kind, id), keys.PartitionEnd(kind, id), nil))
		}
	}
	return err
}
