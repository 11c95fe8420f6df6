package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// Elect transfers a shard's leadership to its preferred replica. The error is a *kafka.Error.
func (mgr *Manager) Elect(ctx context.Context, kind kafka.ElectionType, shard base.ShardID) error {
	if kind == kafka.UncleanElection {
		return &kafka.Error{Code: kafka.InvalidRequest,
			Text: "unclean leader election is not supported: a quorum of replicas elects the leader, so that no " +
				"acknowledged record is lost; request a preferred election instead"}
	}
	var to raftmeta.Replica
	var err error
	for attempt := range mgr.core.Attempts(ctx) {
		if to, err = preferredReplica(mgr.core.Machine.Image(), shard); err != nil {
			return err
		}
		at := mgr.core.Leading(shard)
		switch at.Node {
		case to.Node:
			if attempt.First() {
				return &kafka.Error{Code: kafka.ElectionNotNeeded, Text: fmt.Sprintf("preferred replica on node %d is already the leader", to.Node)}
			}
			return nil
		case 0:
			err = errors.New("shard has no leader")
		default:
			var reply electReply
			if reply, err = mgr.electAt(ctx, at.Node, shard); err == nil {
				if reply.Unavailable != "" {
					return &kafka.Error{Code: kafka.PreferredLeaderNotAvailable, Text: reply.Unavailable}
				}
				mgr.core.Leaders.Learn(reply.Leader)
			}
		}
	}
	text := fmt.Sprintf("preferred replica on node %d did not become the leader in time", to.Node)
	if err != nil {
		text += ": " + err.Error()
	}
	return &kafka.Error{Code: kafka.RequestTimedOut, Text: text}
}

// preferredReplica returns a shard's preferred replica, or the reason that it cannot lead.
func preferredReplica(img *raftmeta.Image, shard base.ShardID) (raftmeta.Replica, error) {
	s := img.Shard(shard)
	if s == nil || len(s.Preferred) == 0 {
		return raftmeta.Replica{}, &kafka.Error{Code: kafka.UnknownTopicOrPartition, Text: "topic was deleted"}
	}
	node := s.Preferred[0]
	why := ""
	r, ok := s.On(node)
	switch b := img.Broker(node); {
	case b == nil || !b.Live():
		why = "is down"
	case b.Draining:
		why = "is draining"
	case listen.MissingListener(img, node) != "":
		why = "lacks a listener that other nodes have"
	case !ok || r.State != raftmeta.ReplicaVoter:
		why = "has no voting replica yet"
	default:
		return r, nil
	}
	return raftmeta.Replica{}, &kafka.Error{Code: kafka.PreferredLeaderNotAvailable, Text: fmt.Sprintf("preferred leader, node %d, %s", node, why)}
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

// preferredCheck is how long to wait for the preferred replica to be ready. It may not yet know of
// a newly elected leader.
const preferredCheck = time.Second

// handToPreferred is the synchronous form of restorePreferredLeader. It returns the reason that the
// preferred replica cannot lead, or an error if a retry may succeed.
func (s *managedShard) handToPreferred(ctx context.Context) (unavailable string, err error) {
	r, err := preferredReplica(s.core.Machine.Image(), s.ID)
	if err != nil || r.Node == s.core.Self {
		return "", err
	}
	if s.core.Vitals.Sick(r.Node) {
		return fmt.Sprintf("preferred leader, node %d, is sick", r.Node), nil
	}
	if s.core.Vitals.Distant(r.Node) {
		return fmt.Sprintf("preferred leader, node %d, is distant", r.Node), nil
	}
	check, cancel := context.WithTimeout(ctx, preferredCheck)
	defer cancel()
	for range s.core.Attempts(check) {
		if !s.Raft.IsLeader() {
			return "", nil
		}
		if ready, err := s.canTakeOver(check, r); err == nil && ready {
			return "", s.Raft.Transfer(ctx, r.ID, s.manager.readyToLead(s.ID, r))
		}
	}
	return fmt.Sprintf("preferred leader, node %d, is not responding or has not caught up", r.Node), nil
}

// handOverTimeout bounds how long a closing node waits for its leadership transfers.
const handOverTimeout = 2 * time.Second

// Leave transfers this node's leaderships, so that its peers need not wait for an election timeout.
func (mgr *Manager) Leave() {
	ctx, cancel := context.WithTimeout(mgr.core.Ctx, handOverTimeout)
	defer cancel()
	if mgr.core.Epoch() == 0 {
		return
	}
	// Rank the successors first: once this node is fenced, too few nodes may be left to call one of them sick.
	img, successors := mgr.core.Machine.Image(), make(map[base.ShardID][]base.NodeID)
	for s := range img.ShardsOn(mgr.core.Self) {
		successors[s.ID] = mgr.fittestFirst(img.LeaderPreference(s.ID), s.ID)
	}
	if err := mgr.health.AnnounceShutdown(ctx); err != nil {
		mgr.core.Logger.Debug("announcing shutdown to the controller failed", "err", err)
	}
	var passed sync.WaitGroup
	for _, sh := range mgr.shards.All() {
		passed.Go(func() { mgr.transferAway(ctx, sh.Raft.Shard, successors[sh.ID]) })
	}
	passed.Wait()
	if s := mgr.core.MetaShard(); s != nil {
		mgr.transferAway(ctx, s.Shard, successors[raftmeta.MetadataShard])
	}
	for {
		changed := mgr.core.Leaders.Next()
		if len(mgr.core.Leaders.Led(mgr.core.Self)) == 0 {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// transferAway transfers a shard's leadership to the first ready voter in the order of successors or, if
// none is ready, to the first for which the transfer succeeds.
func (mgr *Manager) transferAway(ctx context.Context, raft *replication.Shard, successors []base.NodeID) {
	if !raft.IsLeader() {
		return
	}
	id, img := raft.ID(), mgr.core.Machine.Image()
	voters := img.LeaderPreference(id)
	slices.SortStableFunc(voters, func(a, b base.NodeID) int { return slices.Index(successors, a) - slices.Index(successors, b) })
	for _, unready := range []bool{false, true} {
		for _, n := range voters {
			b := img.Broker(n)
			r, ok := img.Shard(id).On(n)
			if n == mgr.core.Self || b == nil || !b.Live() || !ok {
				continue
			}
			ready := mgr.readyToLead(id, r)
			if unready {
				ready = nil
			}
			if err := raft.Transfer(ctx, r.ID, ready); err == nil {
				return
			}
		}
	}
	mgr.core.Leaders.Lost(mgr.core.Leaders.Get(id)) // no target, as in a single-node cluster
}
