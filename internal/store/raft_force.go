package store

import (
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// ForcedReplica holds the Raft records that Tx.ForceReplica writes for a forced reconfiguration.
type ForcedReplica struct {
	LogReplica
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
		errs = append(errs, tx.b.Set(keys.RaftMeta(f.Shard, f.Replica, what), v, nil))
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
		errs = append(errs, tx.b.Set(keys.RaftEntry(f.Shard, f.Replica, e.Index), out.AppendTo(nil), nil))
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
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	l, err := s.raftLog(shard, replica)
	if err != nil {
		return err
	}
	at := *l.written.Load()
	return l.scan(s, at.first, at.last, func(index base.RaftIndex, e *layout.RaftEntry) (bool, error) {
		return true, fn(LogEntry{Index: index, Head: e.Head, Partition: e.Partition})
	})
}
