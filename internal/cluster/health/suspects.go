package health

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/leadership"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// WatchPeers starts probing the peers that are passed to ConnectionLost.
func (mon *Monitor) WatchPeers() { mon.tasks.Go(mon.probePeers) }

// ConnectionLost reports that the connection to a peer has ended. It does not block.
func (mon *Monitor) ConnectionLost(node base.NodeID) {
	mon.Suspects.Note(node)
	mon.links.ConnectionLost(node)
}

const (
	// suspectTime is how long an unreachable node is expected to be replaced as leader. Raft elects
	// a successor much sooner.
	suspectTime = 3 * time.Second
	// SettleMax bounds how long a client's leader lookup waits for that election.
	SettleMax = 2 * time.Second
	// suspectProbeTime bounds the probe of a node.
	suspectProbeTime = 500 * time.Millisecond
)

// probePeers probes nodes whose connection ended, since it may only have been idle, and suspects
// those that fail the probe. It runs until the node closes.
func (mon *Monitor) probePeers() {
	for {
		var node base.NodeID
		select {
		case node = <-mon.Suspects.Lost():
		case <-mon.core.Ctx.Done():
			return
		}
		b := mon.core.Machine.Image().Broker(node)
		if node == mon.core.Self || b == nil || !b.Live() {
			continue
		}
		ctx, cancel := context.WithTimeout(mon.core.Ctx, suspectProbeTime)
		_, err := rpc.Call[core.AwaitReply](ctx, mon.core.Transport, b.RaftAddr, rpc.KindAwait, core.AwaitRequest{})
		cancel()
		if err != nil && mon.core.Ctx.Err() == nil {
			mon.core.Logger.Debug("peer unreachable", "peer", node, "err", err)
			mon.Suspects.Add(node, mon.core.Clock.Now().Add(suspectTime))
			if s := mon.core.MetaShard(); s != nil {
				mon.replaceLeader(s.Shard, node)
			}
			for _, sh := range mon.core.Shards.All() {
				mon.replaceLeader(sh.Raft.Shard, node)
			}
		}
	}
}

// replaceLeader starts an early election if a suspected node leads the shard.
func (mon *Monitor) replaceLeader(raft *multiraft.Shard, suspect base.NodeID) {
	leader, _, _ := raft.Leader()
	img := mon.core.Machine.Image()
	if s := img.Shard(raft.ID()); s != nil && mon.core.NodeOf(s.ID, leader) == suspect {
		raft.Suspect(leader, suspect, mon.Successors(img, s, suspect))
	}
}

// Successors returns the replicas that campaign for a shard whose leader has died, in the order in which they do.
func (mon *Monitor) Successors(img *raftmeta.Image, s *raftmeta.Shard, leader base.NodeID) (ids []base.ReplicaID) {
	for _, r := range leadership.Successors(img, mon.core.Eligibility.Table(), s.ID, leader) {
		ids = append(ids, r.ID)
	}
	return ids
}

// SettleLeaders waits up to settleMax until no shard that can elect another leader is known to be
// led by a suspected node. That includes a node that has just been fenced: it may be closing, and about
// to transfer its leaderships.
func (mon *Monitor) SettleLeaders(ctx context.Context) {
	mon.Suspects.AddFenced(mon.core.Machine.Image(), mon.core.Clock.Now().Add(suspectTime))
	if mon.Suspects.At(mon.core.Clock.Now()) == nil {
		return
	}
	timer := mon.core.Clock.NewTimer(SettleMax)
	defer timer.Stop()
	for {
		changed := mon.core.Leaders.Next()
		if !mon.suspectLeads() {
			return
		}
		select {
		case <-changed:
		case <-timer.C():
			return
		case <-ctx.Done():
			return
		case <-mon.core.Ctx.Done():
			return
		}
	}
}

func (mon *Monitor) suspectLeads() bool {
	suspected := mon.Suspects.At(mon.core.Clock.Now())
	if suspected == nil {
		return false
	}
	img := mon.core.Machine.Image()
	for s := range img.Shards() {
		if s.Partitions > 0 && suspected[mon.lastLeader(s.ID).Node] && survivesLeader(s) && routing.HasQuorum(img, s) {
			return true
		}
	}
	return false
}

// survivesLeader reports whether a shard's other voters are a quorum.
func survivesLeader(s *raftmeta.Shard) bool { return len(s.Voters()) > 2 }
