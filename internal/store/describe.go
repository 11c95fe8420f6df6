package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
)

// ProducerState is a partition's state for one idempotent producer.
type ProducerState struct {
	ID            int64
	Epoch         int16
	LastSequence  int32 // -1: none in this epoch
	LastTimestamp int64 // append time of its latest batch, ms
	// CoordinatorEpoch is the coordinator epoch of its last transaction marker, or -1.
	// TransactionStart is the first offset of its open transaction, or -1.
	CoordinatorEpoch int32
	TransactionStart base.Offset
}

// Producers returns the tracked producers in ascending ID order. It is serialized with commits, or
// with the shard's commands, and writes nothing.
func (p *Partition) Producers() (states []ProducerState, err error) {
	look := func(*pebble.Batch) error {
		if p.app.dropped {
			return ErrPartitionDropped
		}
		for _, id := range slices.Sorted(maps.Keys(p.app.producers.entries)) {
			e, x := p.app.producers.entries[id], p.app.producers.txns.of(id)
			states = append(states, ProducerState{ID: id, Epoch: e.epoch, LastSequence: e.lastSequence(), LastTimestamp: e.lastTimestamp,
				CoordinatorEpoch: x.coordinatorEpoch, TransactionStart: x.first})
		}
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
func (p *Partition) withHolders(states []ProducerState) ([]ProducerState, error) {
	err := p.store.eachHold(p.store.db, p.id, func(group string, h queue.Hold) error {
		value, err := p.Share(group).Get(queue.HoldKey(h.ID))
		if value == nil {
			return err
		}
		i, known := slices.BinarySearchFunc(states, h.Owner.ProducerID, func(s ProducerState, id int64) int { return cmp.Compare(s.ID, id) })
		if !known {
			states = slices.Insert(states, i, ProducerState{ID: h.Owner.ProducerID, LastSequence: -1, LastTimestamp: -1, CoordinatorEpoch: -1, TransactionStart: -1})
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
