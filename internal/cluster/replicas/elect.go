package replicas

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/leadership"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/raftmeta"
)

// Elect transfers the leadership of a partition's shard to its preferred replica. The error is a *kafkatype.Error.
func (mgr *Manager) Elect(ctx context.Context, kind kafkatype.ElectionType, p *core.Partition) error {
	if kind == kafkatype.UncleanElection {
		return &kafkatype.Error{Code: kafkatype.InvalidRequest,
			Text: "unclean leader election is not supported: a quorum of replicas elects the leader, so that no " +
				"acknowledged record is lost; request a preferred election instead"}
	}
	to, rejected := mgr.preferredReplica(p.Shard)
	if rejected != nil {
		return rejected
	}
	if p.Leader().Node == to.Node {
		return &kafkatype.Error{Code: kafkatype.ElectionNotNeeded, Text: fmt.Sprintf("preferred replica on node %d is already the leader", to.Node)}
	}
	var unavailable string
	err := p.ReachLeader(ctx, core.Request{}, func(ctx context.Context, at routing.Leadership) error {
		if at.Node == to.Node {
			return nil
		}
		reply, err := mgr.electAt(ctx, at.Node, p.Shard)
		if err == nil {
			mgr.core.Leaders.Learn(reply.Leader)
			unavailable = reply.Unavailable
		}
		if unavailable != "" {
			return nil
		}
		// Even after a successful transfer, the request ends only when this node sees the new leader.
		return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: fmt.Sprintf("is still led by node %d", at.Node), Err: err}
	})
	switch {
	case unavailable != "":
		return &kafkatype.Error{Code: kafkatype.PreferredLeaderNotAvailable, Text: unavailable}
	case errors.Is(err, engine.ErrTopicDeleted):
		return &kafkatype.Error{Code: kafkatype.UnknownTopicOrPartition, Text: "topic was deleted"}
	case err != nil:
		return &kafkatype.Error{Code: kafkatype.RequestTimedOut, Text: fmt.Sprintf("preferred replica on node %d did not become the leader in time: %v", to.Node, err)}
	}
	return nil
}

// preferredReplica returns a shard's preferred replica, or the reason that it cannot lead.
func (mgr *Manager) preferredReplica(shard base.ShardID) (raftmeta.Replica, *kafkatype.Error) {
	img := mgr.core.Machine.Image()
	s := img.Shard(shard)
	if s == nil || len(s.Preferred) == 0 {
		return raftmeta.Replica{}, &kafkatype.Error{Code: kafkatype.UnknownTopicOrPartition, Text: "topic was deleted"}
	}
	r, whyNot := leadership.Preferred(img, mgr.core.Eligibility.Table(), s)
	if whyNot != "" {
		return r, &kafkatype.Error{Code: kafkatype.PreferredLeaderNotAvailable, Text: fmt.Sprintf("preferred leader, node %d, %s", s.Preferred[0], whyNot)}
	}
	return r, nil
}

// electRequest asks a shard's leader to transfer leadership to the preferred replica.
type electRequest struct {
	Shard base.ShardID `json:"shard"`
}

type electReply struct {
	// Leader is the current leader as known to the responding node.
	Leader routing.Leadership `json:"leader"`
	// Unavailable is the reason that the preferred replica cannot lead, or "".
	Unavailable string `json:"unavailable,omitempty"`
}

func (mgr *Manager) electAt(ctx context.Context, node base.NodeID, shard base.ShardID) (electReply, error) {
	if node == mgr.core.Self {
		return mgr.serveElect(ctx, electRequest{shard})
	}
	return rpc.Call[electReply](ctx, mgr.core.Transport, mgr.core.RaftAddr(node), rpc.KindElect, electRequest{shard})
}

// serveElect transfers a shard's leadership to its preferred replica, if this node is the leader.
func (mgr *Manager) serveElect(ctx context.Context, req electRequest) (reply electReply, err error) {
	if sh := mgr.shards.Get(req.Shard); sh != nil && sh.Raft.IsLeader() {
		reply.Unavailable, err = sh.handToPreferred(ctx)
	}
	reply.Leader = mgr.core.Leading(req.Shard)
	return reply, err
}

// readyWait is how long an election waits for the preferred replica to become ready.
const readyWait = time.Second

// handToPreferred transfers the shard to its preferred replica. It returns the reason that the replica cannot lead, or an
// error if a retry may succeed.
func (s *managedShard) handToPreferred(ctx context.Context) (unavailable string, err error) {
	to, rejected := s.manager.preferredReplica(s.ID)
	if rejected != nil {
		return rejected.Text, nil
	}
	if to.Node == s.core.Self {
		return "", nil
	}
	// If this leader was elected a moment ago, the replica may not follow it yet.
	wait, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	for range s.core.Attempts(wait) {
		if !s.Raft.IsLeader() {
			return "", nil
		}
		if s.manager.checkReady(wait, s.Raft.Shard, to) == nil {
			return "", s.manager.transfer(ctx, s.Raft.Shard, to)
		}
	}
	return fmt.Sprintf("preferred leader, node %d, is not responding or has not caught up", to.Node), nil
}
