package controller

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// ServeHeartbeat handles a heartbeat on the controller.
func (ctl *Controller) ServeHeartbeat(ctx context.Context, req health.HeartbeatRequest) (health.HeartbeatReply, error) {
	s := ctl.core.MetaShard()
	if s == nil || !s.IsLeader() {
		return health.HeartbeatReply{}, ctl.core.ToCallError(&multiraft.NotLeaderError{Shard: raftmeta.MetadataShard})
	}
	b := ctl.core.Machine.Image().Broker(req.Node)
	if b != nil && b.Removed {
		return health.HeartbeatReply{}, &multiraft.CallError{Code: rpc.CodeRemoved, Message: fmt.Sprintf("node %d was removed", req.Node)}
	}
	if b == nil || b.Epoch != req.Epoch {
		return health.HeartbeatReply{}, fmt.Errorf("node %d is not registered with epoch %d", req.Node, req.Epoch)
	}
	for _, l := range req.Led {
		if l.Node == req.Node {
			ctl.core.Hear(l)
		}
	}
	silent := ctl.countsAsSilent(b, req.Report)
	if !silent {
		ctl.recordHeartbeat(req.Node, req.Epoch, !req.Stopping)
	}
	lagging := ctl.recordProgress(req.Node, req.Applied) // before unfencing, so that the node must prove that it is in sync
	if req.Stopping && !b.Fenced {
		if _, _, err := ctl.core.ChangeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
			return &raftmeta.FenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: req.Node, Epoch: req.Epoch}}, nil
		}); err != nil {
			return health.HeartbeatReply{}, err
		}
	}
	if b.Fenced && !req.Stopping && !silent {
		if _, _, err := ctl.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			return &raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: req.Node, Epoch: req.Epoch}}, nil
		}); err != nil {
			return health.HeartbeatReply{}, err
		}
	}
	return health.HeartbeatReply{Leaders: ctl.core.Leaders.All(), Lagging: lagging, Reports: ctl.recordReport(req.Node, req.Report)}, nil
}

// countsAsSilent reports whether a node's disk has hung for longer than a restart takes, so that the node is fenced and
// then replaced like a dead one. That needs a metadata quorum with working disks. Otherwise the fence would commit
// only when the disks return, and hit nodes that have just recovered.
func (ctl *Controller) countsAsSilent(b *raftmeta.Broker, r routing.Report) bool {
	if r.Hung <= core.RestartSessions*ctl.core.Config.SessionTimeout {
		return false
	}
	img := ctl.core.Machine.Image()
	meta := img.Shard(raftmeta.MetadataShard)
	return b.Fenced || meta != nil && routing.HasQuorum(img, meta, ctl.core.Eligibility.Table().Unable(eligibility.Replicate)...)
}

// recordHeartbeat records a node's heartbeat. ready is false if the node is about to close.
func (ctl *Controller) recordHeartbeat(node base.NodeID, epoch base.RaftIndex, ready bool) {
	b := ctl.core.Machine.Image().Broker(node)
	if b == nil || b.Epoch != epoch {
		return
	}
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if ctl.liveness != nil {
		ctl.liveness.tracker.Heartbeat(node, b.Incarnation, ready, ctl.now())
	}
}

// recordProgress records the positions in a node's heartbeat, and returns the replicas that lag.
func (ctl *Controller) recordProgress(node base.NodeID, applied health.AppliedIndexes) health.LaggingReplicas {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if ctl.liveness == nil { // just elected
		return ctl.health.LastLagging()
	}
	leaderOf := func(s base.ShardID) base.NodeID { return ctl.core.Leaders.Get(s).Node }
	return ctl.liveness.inSync.observe(ctl.core.Machine.Image(), node, applied, leaderOf, ctl.now())
}

// recordReport records the report in a node's heartbeat, and returns those of all nodes.
func (ctl *Controller) recordReport(node base.NodeID, r routing.Report) routing.Reports {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if ctl.liveness == nil { // just elected
		return ctl.health.LastReports()
	}
	ctl.liveness.reports = ctl.liveness.reports.With(ctl.core.Machine.Image(), node, r)
	return ctl.liveness.reports
}
