package store

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// AdoptedShard describes the shard that Tx.AdoptShard creates from unreplicated partitions.
type AdoptedShard struct {
	Shard      base.ShardID
	Replica    base.ReplicaID
	Partitions []AdoptedPartition
	// Records returns the initial records of the replica's Raft log, given the index and term of
	// the Raft snapshot after which the log starts.
	Records func(index base.RaftIndex, term uint64) (AdoptedRecords, error)
}

// AdoptedPartition is a partition of an AdoptedShard. A table keeps its rows.
type AdoptedPartition struct {
	ID    base.PartitionID
	Table bool
	// Epoch is the leader epoch that clients have seen. The shard's epochs will be higher.
	Epoch base.LeaderEpoch
}

// AdoptedRecords holds encoded records, as passed to SetBootstrap and in LogUpdate.
type AdoptedRecords struct{ Bootstrap, State, Snapshot []byte }

// AdoptError identifies a partition that cannot be adopted.
type AdoptError struct {
	Partition base.PartitionID
	Err       error
}

func (e *AdoptError) Error() string { return fmt.Sprintf("partition %d: %v", e.Partition, e.Err) }
func (e *AdoptError) Unwrap() error { return e.Err }

// AdoptShard converts unreplicated partitions into a new shard whose only replica is in this store.
// No batch is moved: the shard's Raft log starts above all their offsets, so new batches get higher
// keys than existing ones. Nothing else may be using the store yet.
//
// An *AdoptError wraps ErrCorrupt if a partition cannot be opened, ErrReplicated if it already
// belongs to a shard, or ErrNoRows if it is a table with incomplete rows.
func (tx *Tx) AdoptShard(a AdoptedShard) error {
	s := tx.s
	if _, ok, err := s.GetKey(keys.Shard(keys.KindShard, a.Shard)); err != nil || ok {
		return errors.Join(err, fmt.Errorf("shard %d already exists", a.Shard))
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
		unused := p.app.Next == 0 && p.rows.Load() == nil // a table's partition gets its rows when it is first opened
		if x.Table && !unused && !p.rowsAre(true) {
			return &AdoptError{id, fmt.Errorf("%w, or they are incomplete: open the log standalone once more", storetype.ErrNoRows)}
		}
		index = max(index, base.RaftIndex(p.app.Next))
		epoch = max(epoch, p.app.Epoch, x.Epoch)
		// The existing index entries have no append times. The producer snapshot makes them
		// unnecessary, so no producer that may still retry a batch is expired.
		p.app.Shard, p.app.AppendedAt = a.Shard, now
		err := errors.Join(
			tx.b.Set(keys.Partition(keys.KindState, id), p.app.Encode()),
			p.snapshotProducers(tx.b),
			tx.b.Set(keys.Member(a.Shard, id), []byte{layout.MemberVersion}),
		)
		if x.Table && unused {
			err = errors.Join(err, tx.b.Set(keys.Partition(keys.KindRows, id), new(layout.RowsState).Encode()))
		}
		if !x.Table && p.rows.Load() != nil { // a former table that has not been opened since
			err = errors.Join(err, tx.b.DeleteRange(keys.Partition(keys.KindRows, id), keys.PartitionEnd(keys.KindRows, id)))
		}
		if err != nil {
			return err
		}
		if err := tx.adoptShares(a.Shard, p); err != nil {
			return &AdoptError{id, err}
		}
	}
	r, err := a.Records(index, uint64(epoch)+1)
	if err != nil {
		return err
	}
	rec := layout.ShardRecord{Applied: index}
	format := max(s.Format(), db.FormatTransactions)
	tx.OnDurable(func() {
		s.FormatStored(format)
		// A partition that is already open, for example after a restore, does not know its shard.
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, x := range a.Partitions {
			delete(s.partitions, x.ID)
		}
	})
	return errors.Join(
		tx.b.Set(keys.Shard(keys.KindShard, a.Shard), rec.Encode()),
		// Assume transactions: only a full index scan could rule them out.
		tx.b.Set(keys.ShardSetting(a.Shard, transactionsSetting), nil),
		tx.b.Set(keys.RaftMeta(a.Shard, a.Replica, keys.RaftBootstrap), r.Bootstrap),
		tx.b.Set(keys.RaftMeta(a.Shard, a.Replica, keys.RaftState), r.State),
		tx.b.Set(keys.RaftMeta(a.Shard, a.Replica, keys.RaftSnapshot), layout.EncodeRaftSnapshot(index, r.Snapshot)),
		tx.b.Set(keys.RaftMeta(a.Shard, a.Replica, keys.RaftStart), layout.EncodeRaftStart(index+1, index)),
		db.SetSetting(tx.b, db.FormatKey, []byte{byte(format)}),
	)
}

// adoptShares aborts the holds that a crash has left in a partition, since no marker will end them.
func (tx *Tx) adoptShares(shard base.ShardID, p *Partition) error {
	if !tx.s.HasShares() {
		return nil
	}
	groups, err := tx.s.ShareGroups(p.id)
	from, to := queue.HoldKeys()
	for _, g := range groups {
		x := p.Share(g.Name)
		err = errors.Join(err, tx.b.DeleteRange(x.key(from), x.key(to)))
	}
	return errors.Join(err, tx.b.Set(keys.ShardSetting(shard, sharesSetting), nil))
}

// ForcedReplica holds the Raft records that Tx.ForceReplica writes for a forced reconfiguration.
type ForcedReplica struct {
	storetype.LogReplica
	// Bootstrap, State and Snapshot, if not nil, replace the stored records.
	Bootstrap, State, Snapshot []byte
	SnapshotIndex              base.RaftIndex
	// Entries overwrite the log entries with the same indexes. They have no payloads.
	Entries []LogEntry
	// Votes makes LogVotes return true.
	Votes bool
}

// ForceReplica rewrites the history in a replica's Raft log. The replica must be stopped.
func (tx *Tx) ForceReplica(f ForcedReplica) error {
	errs := []error{tx.s.newSegments(f.Shard, f.Replica).remove()} // they may be from entries that are lost
	set := func(what byte, v []byte) {
		errs = append(errs, tx.b.Set(keys.RaftMeta(f.Shard, f.Replica, what), v))
	}
	if f.Bootstrap != nil {
		set(keys.RaftBootstrap, f.Bootstrap)
	}
	if f.State != nil {
		set(keys.RaftState, f.State)
	}
	if f.Snapshot != nil {
		set(keys.RaftSnapshot, layout.EncodeRaftSnapshot(f.SnapshotIndex, f.Snapshot))
	}
	if f.Votes {
		set(keys.RaftVotes, nil)
	}
	for _, e := range f.Entries {
		out := layout.RaftEntry{Head: e.Head}
		errs = append(errs, tx.b.Set(keys.RaftEntry(f.Shard, f.Replica, e.Index), out.AppendTo(nil)))
	}
	return errors.Join(errs...)
}

// LogVotes reports whether a replica that originally joined its shard is a voter from its first log
// entry, because a forced reconfiguration made it the only member.
func (s *Store) LogVotes(shard base.ShardID, replica base.ReplicaID) (bool, error) {
	_, ok, err := s.raftMeta(shard, replica, keys.RaftVotes)
	return ok, err
}

// LogHeads calls fn for every entry of a replica's Raft log, in order and without payloads. The
// entry is valid until fn returns.
func (s *Store) LogHeads(shard base.ShardID, replica base.ReplicaID, fn func(e LogEntry) error) error {
	if err := s.BeginRead(); err != nil {
		return err
	}
	defer s.EndRead()
	l, err := s.raftLog(shard, replica)
	if err != nil {
		return err
	}
	at := *l.written.Load()
	return l.scan(s, at.first, at.last, func(index base.RaftIndex, e *layout.RaftEntry) (bool, error) {
		return true, fn(LogEntry{Index: index, Head: e.Head})
	})
}
