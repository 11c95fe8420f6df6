package store

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// AdoptedShard is what Tx.AdoptShard makes of partitions that were not replicated.
type AdoptedShard struct {
	Shard      base.ShardID
	Replica    base.ReplicaID
	Partitions []AdoptedPartition
	// Records returns what the replica's Raft log begins with, behind a Raft snapshot that covers
	// it up to an index, in a term.
	Records func(index base.RaftIndex, term uint64) (AdoptedRecords, error)
}

// AdoptedPartition is one of them. One that is a table keeps its rows.
type AdoptedPartition struct {
	ID    base.PartitionID
	Table bool
	// Epoch is the leader epoch that clients have seen; the shard's are higher.
	Epoch base.LeaderEpoch
}

// AdoptedRecords are as SetBootstrap and LogUpdate have them.
type AdoptedRecords struct{ Bootstrap, State, Snapshot []byte }

// AdoptError says which partition cannot be a shard's.
type AdoptError struct {
	Partition base.PartitionID
	Err       error
}

func (e *AdoptError) Error() string { return fmt.Sprintf("partition %d: %v", e.Partition, e.Err) }
func (e *AdoptError) Unwrap() error { return e.Err }

// AdoptShard makes partitions that are not replicated those of a new shard, of which this store has
// the only replica. None of their batches is touched: the shard's Raft log begins behind an index that
// is above all their offsets, so that what comes has keys above what is there.
//
// It is for a store that nothing else uses yet. An *AdoptError is of a partition that damage does not let
// be opened, ErrCorrupt, that is of a shard, ErrReplicated, or a table whose rows are not all there, ErrNoRows.
func (tx *Tx) AdoptShard(a AdoptedShard) error {
	s := tx.s
	if _, ok, err := s.get(shardKey(kindShard, a.Shard)); err != nil || ok {
		return errors.Join(err, fmt.Errorf("shard %d is here already", a.Shard))
	}
	now := s.opts.Clock.Now().UnixMilli()
	index, epoch := base.RaftIndex(1), base.LeaderEpoch(0)
	for _, x := range a.Partitions {
		id := x.ID
		p := &Partition{id: id, store: s}
		if err := p.load(); err != nil {
			return &AdoptError{id, err}
		}
		if p.sh != nil {
			return &AdoptError{id, ErrReplicated}
		}
		if x.Table && !p.rowsAre(true) {
			return &AdoptError{id, fmt.Errorf("%w, or not all of them: open the log without a cluster once more", ErrNoRows)}
		}
		index = max(index, base.RaftIndex(p.app.next))
		epoch = max(epoch, p.app.epoch, x.Epoch)
		// The index entries do not say when their batches came. By the snapshot of the producers
		// nobody has to ask them, and nobody is forgotten whose batch may be sent again.
		p.app.shard, p.app.appendedAt = a.Shard, now
		err := errors.Join(
			tx.b.Set(partitionKey(kindState, id), p.app.encode(), nil),
			p.snapshotProducers(tx.b),
			tx.b.Set(memberKey(a.Shard, id), []byte{memberVersion}, nil),
		)
		if !x.Table && p.rows.Load() != nil { // it was a table, and has not been opened since
			err = errors.Join(err, tx.b.DeleteRange(partitionKey(kindRows, id), partitionEnd(kindRows, id), nil))
		}
		if err != nil {
			return err
		}
	}
	r, err := a.Records(index, uint64(epoch)+1)
	if err != nil {
		return err
	}
	rec := shardRecord{applied: index}
	tx.OnDurable(func() {
		s.format.version.Store(formatTransactions)
		// A partition that is open already, as after the restore of a backup, does not know its shard.
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, x := range a.Partitions {
			delete(s.partitions, x.ID)
		}
	})
	return errors.Join(
		tx.b.Set(shardKey(kindShard, a.Shard), rec.encode(), nil),
		// Which of the partitions has had a transaction only all of its index would tell.
		tx.b.Set(shardSettingKey(a.Shard, transactionsSetting), nil, nil),
		tx.b.Set(raftMetaKey(a.Shard, a.Replica, raftBootstrap), r.Bootstrap, nil),
		tx.b.Set(raftMetaKey(a.Shard, a.Replica, raftState), r.State, nil),
		tx.b.Set(raftMetaKey(a.Shard, a.Replica, raftSnapshot), encodeRaftSnapshot(index, r.Snapshot), nil),
		tx.b.Set(raftMetaKey(a.Shard, a.Replica, raftStart), encodeRaftStart(index+1, index), nil),
		setMeta(tx.b, formatKey, []byte{formatTransactions}),
	)
}
