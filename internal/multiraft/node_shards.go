package multiraft

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// ShardConfig configures a replica of a shard.
type ShardConfig struct {
	Shard   base.ShardID
	Replica base.ReplicaID
	// Members maps the shard's initial replicas to their Raft addresses, and must be the same on
	// each of them. It must be empty with Join, and may be empty on a restart.
	Members map[base.ReplicaID]string
	// Join is set for a replica that was added to an existing shard with AddReplica or
	// AddNonVoting. Set it on restarts too.
	Join bool
	// NonVoting is set for a replica that was added with AddNonVoting. A later promotion is
	// detected from the stored state.
	NonVoting bool
}

func (c *ShardConfig) validate() error {
	switch {
	case c.Shard == 0 || c.Replica == 0:
		return fmt.Errorf("replication: shard %d, replica %d: ids start at 1", c.Shard, c.Replica)
	case c.Join && len(c.Members) > 0:
		return fmt.Errorf("replication: shard %d: Members must be empty when Join is set", c.Shard)
	case !c.Join && c.NonVoting && len(c.Members) > 0:
		return fmt.Errorf("replication: shard %d: replica %d cannot be both an initial member and non-voting", c.Shard, c.Replica)
	}
	for id, addr := range c.Members {
		if id == 0 || !isAddress(addr) {
			return fmt.Errorf("replication: shard %d: member %d at %q: want a nonzero id and host:port", c.Shard, id, addr)
		}
	}
	return nil
}

// start starts a replica by calling do, which wraps one of NodeHost's start methods.
func (n *Node) start(c ShardConfig, kind shardKind, do func(members map[uint64]dragonboat.Target, rc config.Config) error) (*Shard, error) {
	if err := n.enter(); err != nil {
		return nil, err
	}
	defer n.leave()
	if _, known, err := n.cfg.Store.Bootstrap(c.Shard, c.Replica); err != nil {
		return nil, fmt.Errorf("replication: start shard %d, replica %d: %w", c.Shard, c.Replica, err)
	} else if known { // the bootstrap record has the initial members, some of which may be gone
		c.Members = nil
	}
	if err := c.validate(); err != nil {
		return nil, err
	}
	nonVoting, err := n.nonVoting(&c)
	if err == nil {
		err = n.logs.begin(c.Shard, kind)
	}
	if err == nil {
		err = n.logs.loadEnd(c.Shard, c.Replica)
	}
	if err != nil {
		return nil, fmt.Errorf("replication: start shard %d, replica %d: %w", c.Shard, c.Replica, err)
	}
	members := make(map[uint64]dragonboat.Target, len(c.Members))
	for id, addr := range c.Members {
		members[uint64(id)] = addr
	}
	n.mu.Lock()
	before, ran := n.replicas[c.Shard]
	n.replicas[c.Shard] = c.Replica // the replica receives messages before dragonboat returns
	if !ran {
		delete(n.notifiedLeaders, c.Shard)
	}
	n.mu.Unlock()
	if before != c.Replica {
		n.pacer.add(c.Shard, c.Replica)
	}
	err = catchPanic(func() error {
		return do(members, config.Config{
			ShardID:             uint64(c.Shard),
			ReplicaID:           uint64(c.Replica),
			ElectionRTT:         uint64(n.cfg.ElectionTicks),
			HeartbeatRTT:        uint64(n.cfg.HeartbeatTicks),
			CheckQuorum:         true,
			PreVote:             true,
			OrderedConfigChange: true,
			IsNonVoting:         nonVoting,
			SnapshotEntries:     uint64(n.cfg.SnapshotEntries),
			CompactionOverhead:  uint64(n.cfg.LogTailEntries),
			MaxInMemLogSize:     uint64(n.cfg.MaxUnappliedBytes),
		})
	})
	if err := n.fault.err(); err != nil {
		return nil, err
	}
	if err != nil {
		n.mu.Lock()
		delete(n.replicas, c.Shard)
		if ran {
			n.replicas[c.Shard] = before // for example, the shard is already running
		}
		n.mu.Unlock()
		return nil, fmt.Errorf("replication: start shard %d, replica %d: %w", c.Shard, c.Replica, hostError(err, c.Shard))
	}
	s, err := newShard(n, c)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	n.shards[c.Shard] = s
	n.mu.Unlock()
	return s, nil
}

// nonVoting reports whether a replica must start as a learner. dragonboat takes the membership from
// the latest Raft snapshot, so a voter in that snapshot must start as a voter. Later promotions are
// replayed from the log.
func (n *Node) nonVoting(c *ShardConfig) (bool, error) {
	if !c.NonVoting {
		return false, nil
	}
	v, _, ok, err := n.cfg.Store.LogSnapshot(c.Shard, c.Replica)
	if err != nil {
		return false, err
	}
	if !ok {
		votes, err := n.cfg.Store.LogVotes(c.Shard, c.Replica)
		return !votes, err
	}
	var s pb.Snapshot
	if err := s.Unmarshal(v); err != nil {
		return false, fmt.Errorf("%w: Raft snapshot record: %w", storetype.ErrCorrupt, err)
	}
	_, votes := s.Membership.Addresses[uint64(c.Replica)]
	return !votes, nil
}

// Shard returns a shard that was started on this node.
func (n *Node) Shard(id base.ShardID) (*Shard, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing {
		return nil, ErrClosed
	}
	if s := n.shards[id]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("shard %d: %w", id, ErrShardStopped)
}

// runs reports whether a replica has been started and not stopped.
func (n *Node) runs(id base.ShardID, replica base.ReplicaID) bool {
	s, err := n.Shard(id)
	return err == nil && s.replica == replica
}

// StopShard stops the local replica of a shard. Its data is kept, and it can be started again.
// StopShard does not wait for in-flight calls, which return ErrShardStopped.
func (n *Node) StopShard(id base.ShardID) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	s, err := n.Shard(id)
	if err != nil {
		return err
	}
	err = hostError(n.host.StopReplica(uint64(id), uint64(s.replica)), id)
	if err != nil && !errors.Is(err, ErrShardStopped) { // a removed replica stops by itself
		return fmt.Errorf("replication: stop shard %d: %w", id, err)
	}
	n.followers.remove(id)
	n.pacer.remove(id)
	n.mu.Lock()
	delete(n.shards, id)
	delete(n.replicas, id)
	delete(n.notifiedLeaders, id)
	delete(n.leaderChanges, id)
	n.mu.Unlock()
	return nil
}

// RemoveReplicaData deletes the local Raft log of a replica that was removed from its shard and
// stopped. The replica can never be started again. The partitions remain until the shard is removed
// from the store.
//
// RemoveReplicaData blocks until the replica is unloaded.
func (n *Node) RemoveReplicaData(ctx context.Context, shard base.ShardID, replica base.ReplicaID) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	ctx, cancel := n.withTimeout(ctx)
	defer cancel()
	for {
		err := catchPanic(func() error { return n.host.RemoveData(uint64(shard), uint64(replica)) })
		if !errors.Is(err, dragonboat.ErrShardNotStopped) {
			if err != nil {
				err = fmt.Errorf("replication: remove shard %d, replica %d: %w", shard, replica, hostError(err, shard))
			}
			return err
		}
		if err := n.pause(ctx); err != nil {
			return err
		}
	}
}
