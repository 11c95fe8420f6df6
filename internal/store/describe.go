package store

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/producers"
)

// Producers returns the tracked producers in ascending ID order. It is serialized with commits, or
// with the shard's commands, and writes nothing.
func (p *Partition) Producers() (states []producers.State, err error) {
	look := func(*pebble.Batch) error {
		if p.app.dropped {
			return ErrPartitionDropped
		}
		states = p.app.producers.States()
		return nil
	}
	if p.sh == nil {
		err = p.store.commit(&task{wake: make(chan signal, 1), build: look})
		return states, err
	}
	if err := p.store.beginRead(); err != nil {
		return nil, err
	}
	defer p.store.endRead()
	p.sh.mu.Lock()
	defer p.sh.mu.Unlock()
	if p.sh.importing() {
		return nil, ErrShardImporting
	}
	if err := look(nil); err != nil || !p.store.HasShares() {
		return states, err
	}
	return p.withHolders(states)
}

// withHolders adds the transactions that have a hold but no batch in the partition, so that an administrator
// can find and abort one that hangs after a quorum loss. Its start is the first record that it acknowledges.
func (p *Partition) withHolders(states []producers.State) ([]producers.State, error) {
	err := p.store.eachHold(p.store.db, p.id, func(group string, h queue.Hold) error {
		value, err := p.Share(group).Get(queue.HoldKey(h.ID))
		if value == nil {
			return err
		}
		i, known := slices.BinarySearchFunc(states, h.Owner.ProducerID, func(s producers.State, id int64) int { return cmp.Compare(s.ID, id) })
		if !known {
			states = slices.Insert(states, i, producers.State{ID: h.Owner.ProducerID, LastSequence: -1, LastTimestamp: -1, CoordinatorEpoch: -1, TransactionStart: -1})
		}
		if s := &states[i]; s.TransactionStart < 0 {
			s.Epoch = max(s.Epoch, h.Owner.Epoch)
			s.TransactionStart, err = queue.FirstHeld(value)
		}
		return err
	})
	return states, err
}

// DiskUsage returns the total and usable size of the directory's volume. It returns an error if the
// file system, such as an in-memory one, does not report them.
func (s *Store) DiskUsage() (totalBytes, usableBytes uint64, err error) {
	u, err := s.opts.FS.GetDiskUsage(s.opts.Dir)
	return u.TotalBytes, u.AvailBytes, err
}
