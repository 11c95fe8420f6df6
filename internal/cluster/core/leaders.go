package core

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// LeaderChanged is called by replication. It must not block.
func (c *Core) LeaderChanged(shard base.ShardID, leader base.ReplicaID, term uint64) {
	node := c.NodeOf(shard, leader)
	if at := c.Leaders.Get(shard); leader == 0 && at.Term == term {
		c.Leaders.Lost(at) // the replica has lost contact with its leader or with a quorum
	}
	if c.Leaders.Learn(routing.Leadership{Shard: shard, Node: node, Term: term}) && leader != 0 {
		c.leaderChanges.Add(1)
	}
	if node == c.Self { // after Learn, because the hook reads the table
		c.hooks.Elected()
	}
	if s := c.Shards.Get(shard); s != nil {
		s.Kick()
	}
}

// deafMin is the fsync time from which Raft may have missed an election. It is below the shortest election timeout.
const deafMin = 250 * time.Millisecond

// Hear records a leadership that another node has reported. For a local replica, Raft is the better source,
// but it processes no message during an fsync. So a node whose disk hangs or has failed learns of its successors only here.
func (c *Core) Hear(l routing.Leadership) {
	if c.Failing.Err() != nil {
		if l.Node != c.Self {
			c.Leaders.Learn(l)
		}
		return
	}
	local := l.Shard == raftmeta.MetadataShard || c.Shards.Get(l.Shard) != nil
	if !local || l.Node != 0 && l.Term > c.Leaders.Newest(l.Shard).Term && c.Store.LogSyncs().Stalled() >= deafMin {
		c.Leaders.Learn(l)
	}
}

// ResolveLeaders records leaders that Raft reported before the local metadata could map their
// replica ids to nodes, as happens on a joining or lagging node.
func (c *Core) ResolveLeaders() {
	name := func(raft *multiraft.Shard) {
		if c.Leaders.Get(raft.ID()).Node != 0 {
			return
		}
		if leader, term, ok := raft.Leader(); ok {
			if node := c.NodeOf(raft.ID(), leader); node != 0 {
				c.Leaders.Learn(routing.Leadership{Shard: raft.ID(), Node: node, Term: term})
			}
		}
	}
	if s := c.MetaShard(); s != nil {
		name(s.Shard)
	}
	for _, sh := range c.Shards.All() {
		name(sh.Raft.Shard)
	}
}

// shardGone reports whether a shard was deleted with its topic. A shard that is merely newer than
// the local image is not gone.
func (c *Core) shardGone(id base.ShardID) bool {
	img := c.Machine.Image()
	return id != raftmeta.MetadataShard && id < img.NextShard() && img.Shard(id) == nil
}

// NodeOf returns the node of a replica, or 0 if unknown.
func (c *Core) NodeOf(shard base.ShardID, replica base.ReplicaID) base.NodeID {
	if replica == 0 {
		return 0
	}
	if s := c.Machine.Image().Shard(shard); s != nil {
		if r, ok := s.Replica(replica); ok {
			return r.Node
		}
	}
	if founders := c.hooks.Founders(); shard == raftmeta.MetadataShard && int(replica) <= len(founders) {
		return founders[replica-1].Node
	}
	if s := c.Shards.Get(shard); s != nil && s.Replica == replica {
		return c.Self
	}
	return 0
}

// Leading returns a shard's known leader. A leader that rejected a request, for example before
// creating a partition, may still lead although the leader table has cleared it. Raft only reports
// changes, so a local replica is consulted directly.
func (c *Core) Leading(shard base.ShardID) routing.Leadership {
	at := c.Leaders.Get(shard)
	if at.Node != 0 {
		return at
	}
	if sh := c.Shards.Get(shard); sh != nil {
		if leader, term, ok := sh.Raft.Leader(); ok && term >= at.Term {
			if node := c.NodeOf(shard, leader); node != 0 {
				return routing.Leadership{Shard: shard, Node: node, Term: term}
			}
		}
	}
	return at
}

// NoteLeaderError updates the leader table from a leader's error: the node is unreachable or not
// the leader, and may have named the new leader.
func (c *Core) NoteLeaderError(at routing.Leadership, err error) {
	if hint, ok := errors.AsType[*peer.Error](err); ok && hint.Leader != 0 && hint.LeaderEpoch > 0 {
		c.Leaders.Learn(routing.Leadership{Shard: at.Shard, Node: hint.Leader, Term: uint64(hint.LeaderEpoch)})
	}
	var gone *peer.UnreachableError
	if errors.As(err, &gone) || errors.Is(err, kerr.NotLeaderForPartition) {
		c.Leaders.Lost(at)
	}
}

// KafkaNode converts a node id to Kafka's broker id.
func KafkaNode(n base.NodeID) int32 {
	if n == 0 {
		return kafkatype.NoNode
	}
	return int32(n)
}

// NotLeader returns the error for a shard that this node does not lead.
func (c *Core) NotLeader(shard base.ShardID) error {
	at := c.Leading(shard)
	e := &kafkatype.NotLeaderError{Leader: KafkaNode(at.Node), Epoch: int32(at.Epoch())}
	if at.Node == c.Self {
		e.Leader = kafkatype.NoNode
	}
	return e
}

// KafkaError translates a replication error for the Kafka listener.
func (c *Core) KafkaError(shard base.ShardID, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, multiraft.ErrNotLeader), errors.Is(err, multiraft.ErrDropped), errors.Is(err, multiraft.ErrShardStopped):
		return c.NotLeader(shard)
	case errors.Is(err, store.ErrUnknownPartition):
		return c.NotLeader(shard) // not created yet, or just dropped
	case errors.Is(err, multiraft.ErrBusy), errors.Is(err, multiraft.ErrTimeout):
		return context.DeadlineExceeded
	case errors.Is(err, storetype.ErrRowChanged): // the node running the update recognizes this code
		return &kafkatype.Error{Code: kafkatype.TransactionAbortable, Text: err.Error()}
	case errors.Is(err, storetype.ErrTransactionEnded), errors.Is(err, store.ErrNoTransactions):
		// The local replica was behind when it was checked. The producer resends the batch, and
		// learns then if its transaction has really ended.
		return &kafkatype.Error{Code: kafkatype.NotEnoughReplicas, Text: err.Error()}
	}
	return err
}
