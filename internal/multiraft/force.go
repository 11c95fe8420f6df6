package multiraft

import (
	"errors"
	"fmt"
	"math"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// Standing is the end position of the Raft log of a replica on a stopped node. Among a shard's
// surviving replicas, the one that is [Standing.Ahead] has the most complete log.
type Standing struct {
	Term  uint64         `json:"term"` // term of the last entry
	Index base.RaftIndex `json:"index"`
	// NextReplica is higher than every replica id in the log.
	NextReplica base.ReplicaID `json:"next_replica"`
}

// Ahead reports whether s is more up to date than other, by Raft's election rule.
func (s Standing) Ahead(other Standing) bool {
	return s.Term > other.Term || s.Term == other.Term && s.Index > other.Index
}

// replicaLog is the part of a replica's Raft state that Stand and Force need.
type replicaLog struct {
	Standing
	state    pb.State
	snapshot pb.Snapshot // empty if the log starts at the shard's creation
	changes  []pb.Entry  // membership changes
}

// readIntactLog is readReplicaLog, but returns store.ErrReplicaLost for a replica that a salvage has marked.
func readIntactLog(s *store.Store, r storetype.LogReplica) (replicaLog, error) {
	if err := s.CheckReplica(r.Shard, r.Replica); err != nil {
		return replicaLog{}, err
	}
	return readReplicaLog(s, r)
}

func readReplicaLog(s *store.Store, r storetype.LogReplica) (p replicaLog, err error) {
	v, ok, err := s.LogState(r.Shard, r.Replica)
	if err == nil && ok {
		p.state, err = decodeRaftState(v)
	}
	if err != nil {
		return p, err
	}
	p.NextReplica = r.Replica + 1
	saw := func(id uint64) { p.NextReplica = max(p.NextReplica, base.ReplicaID(id)+1) }
	v, _, ok, err = s.LogSnapshot(r.Shard, r.Replica)
	if err != nil {
		return p, err
	} else if ok {
		if err := p.snapshot.Unmarshal(v); err != nil {
			return p, fmt.Errorf("%w: Raft snapshot record: %w", storetype.ErrCorrupt, err)
		}
		p.Term, p.Index = p.snapshot.Term, base.RaftIndex(p.snapshot.Index)
		m := p.snapshot.Membership
		for _, ids := range []map[uint64]string{m.Addresses, m.NonVotings} {
			for id := range ids {
				saw(id)
			}
		}
		for id := range m.Removed {
			saw(id)
		}
	}
	return p, s.LogHeads(r.Shard, r.Replica, func(le store.LogEntry) error {
		e, err := decodeLogHead(le)
		if err != nil || le.Index <= base.RaftIndex(p.snapshot.Index) {
			return err
		}
		p.Term, p.Index = e.Term, le.Index
		if e.Type != pb.ConfigChangeEntry {
			return nil
		}
		var change pb.ConfigChange
		if err := change.Unmarshal(e.Cmd); err != nil {
			return fmt.Errorf("%w: entry %d: %w", storetype.ErrCorrupt, le.Index, err)
		}
		saw(change.ReplicaID)
		p.changes = append(p.changes, e)
		return nil
	})
}

// Stand returns the end position of a replica's Raft log. Like Force and ReadMeta, it returns store.ErrReplicaLost for a
// replica that a salvage has marked.
func Stand(s *store.Store, r storetype.LogReplica) (Standing, error) {
	p, err := readIntactLog(s, r)
	if err != nil {
		err = fmt.Errorf("shard %d, replica %d: %w", r.Shard, r.Replica, err)
	}
	return p.Standing, err
}

// forcedTermIncrement exceeds the number of elections that the best surviving replica can have
// missed.
const forcedTermIncrement = 1 << 16

// Force returns the records that make a replica the only member of its shard, at the Raft address
// addr, for recovery from quorum loss. The replica must be stopped; store the records, then start
// it.
//
// The new membership is written into the Raft snapshot or the first log entries, and all other
// membership changes in the log become no-ops. Every other entry is kept and treated as committed,
// because it may have been acknowledged. The term is raised above any term that the other replicas
// can have reached, so that observers such as Kafka clients accept the next leader as the newest.
//
// Force immediately removes the entries covered by the Raft snapshot, because they refer to other
// members.
func Force(s *store.Store, r storetype.LogReplica, addr string, partitions bool) (f store.ForcedReplica, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("shard %d, replica %d: %w", r.Shard, r.Replica, err)
		}
	}()
	f.LogReplica = r
	p, err := readIntactLog(s, r)
	if err != nil {
		return f, err
	}
	self := map[uint64]string{uint64(r.Replica): addr}
	if p.Index == 0 { // the replica never ran: bootstrap the shard with it
		kind := pb.RegularStateMachine
		if partitions {
			kind = pb.OnDiskStateMachine
		}
		b := pb.Bootstrap{Type: kind, Addresses: self}
		f.Bootstrap, err = b.Marshal()
		return f, err
	}
	if p.snapshot.Index > 0 {
		cut := s.DropLogTo
		if partitions {
			cut = s.RemoveLogTo
		}
		if err := cut(r.Shard, r.Replica, base.RaftIndex(p.snapshot.Index)); err != nil {
			return f, err
		}
		p.snapshot.Membership = pb.Membership{
			ConfigChangeId: p.snapshot.Membership.ConfigChangeId, Addresses: self, Removed: p.snapshot.Membership.Removed,
		}
		f.Snapshot, err = p.snapshot.Marshal()
		if err != nil {
			return f, err
		}
		f.SnapshotIndex = base.RaftIndex(p.snapshot.Index)
	}
	for _, e := range p.changes {
		next := pb.Entry{Term: e.Term, Index: e.Index, Type: pb.ApplicationEntry}
		var change pb.ConfigChange
		if err := change.Unmarshal(e.Cmd); err != nil {
			return f, err
		}
		if f.Snapshot == nil && !f.Votes && change.ReplicaID == uint64(r.Replica) && change.Type != pb.RemoveNode {
			// Without a snapshot, a new member learns the membership from this entry.
			f.Votes = true
			change = pb.ConfigChange{Type: pb.AddNode, ReplicaID: uint64(r.Replica), Address: addr, Initialize: true}
			next.Type = pb.ConfigChangeEntry
			next.Cmd, err = change.Marshal()
			if err != nil {
				return f, err
			}
		}
		f.Entries = append(f.Entries, store.LogEntry{Index: base.RaftIndex(e.Index), Head: appendLogHead(nil, &next, len(next.Cmd))})
	}
	if f.Snapshot == nil && !f.Votes {
		return f, errors.New("no Raft log entry adds the replica to its shard")
	}
	f.State = encodeRaftState(pb.State{Term: max(p.state.Term, p.Term) + forcedTermIncrement, Commit: uint64(p.Index)})
	return f, nil
}

// ReadMeta restores m from a stopped metadata replica (see StartMeta) and applies its whole log,
// including uncommitted entries. dir and fs are as in Config.
func ReadMeta(s *store.Store, r storetype.LogReplica, fs *FS, dir string, m MetaMachine) error {
	if fs == nil {
		fs = osFS()
	}
	p, err := readIntactLog(s, r)
	if err == nil && p.snapshot.Index > 0 {
		err = restoreMeta(fs.fs, dir, &p.snapshot, m)
	}
	if err == nil {
		err = s.LogEntries(r.Shard, r.Replica, base.RaftIndex(p.snapshot.Index)+1, math.MaxUint64, math.MaxUint64, func(le store.LogEntry) (bool, error) {
			e, err := decodeLogHead(le)
			if err != nil || e.Type != pb.EncodedEntry || len(e.Cmd) < 2 {
				return true, err
			}
			if e.Cmd[0] != 0 { // see payloadOf
				return false, fmt.Errorf("%w: entry %d has encoding %#x", ErrUnknownCommand, e.Index, e.Cmd[0])
			}
			m.Apply(le.Index, e.Cmd[1:])
			return true, nil
		})
	}
	if err != nil {
		return fmt.Errorf("read metadata replica %d: %w", r.Replica, err)
	}
	return nil
}
