package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/raftmeta"
)

// controller acts for the cluster while this node leads the metadata shard.
type controller struct {
	c        *Node
	liveness *livenessState // guarded by c.mu; non-nil while this node is the controller
}

// livenessState is the controller's record of node heartbeats.
type livenessState struct {
	term    uint64 // the controller's Raft term
	tracker *raftmeta.Liveness
	inSync  syncTracker
	reports routing.Reports
	// nextSpaceCheck is the earliest time to check again whether the live nodes have space for a
	// dead node's replicas. It is owned by controller.run.
	nextSpaceCheck time.Time
}

// recordHeartbeat records a node's heartbeat. ready is false if the node is about to close.
func (ctl *controller) recordHeartbeat(node base.NodeID, epoch base.RaftIndex, ready bool) {
	b := ctl.c.machine.Image().Broker(node)
	if b == nil || b.Epoch != epoch {
		return
	}
	ctl.c.mu.Lock()
	defer ctl.c.mu.Unlock()
	if ctl.liveness != nil {
		ctl.liveness.tracker.Heartbeat(node, b.Incarnation, ready, ctl.c.clock.Now())
	}
}

// recordProgress records the positions in a node's heartbeat, and returns the replicas that lag.
func (ctl *controller) recordProgress(node base.NodeID, applied appliedIndexes) laggingReplicas {
	c := ctl.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctl.liveness == nil { // just elected
		return c.lastLagging()
	}
	leaderOf := func(s base.ShardID) base.NodeID { return c.leaders.Get(s).Node }
	return ctl.liveness.inSync.observe(c.machine.Image(), node, applied, leaderOf, c.clock.Now())
}

// recordReport records the report in a node's heartbeat, and returns those of all nodes.
func (ctl *controller) recordReport(node base.NodeID, r routing.Report) routing.Reports {
	c := ctl.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctl.liveness == nil { // just elected
		return c.offline.lastReports()
	}
	ctl.liveness.reports = ctl.liveness.reports.With(c.machine.Image(), node, r)
	return ctl.liveness.reports
}

// controlInterval is how often the controller runs in the absence of metadata changes.
const controlInterval = 500 * time.Millisecond

// run is the controller loop. While this node leads the metadata shard, it fences silent nodes,
// replaces lost replicas and those of nodes that stay dead, drains nodes, balances replicas, and
// reconfigures the metadata shard.
func (ctl *controller) run() {
	w := ctl.c.machine.Watch(nil)
	defer w.Close()
	timer := ctl.c.clock.NewTimer(controlInterval)
	defer timer.Stop()
	for {
		select {
		case <-w.News():
			w.Take()
		case <-timer.C():
			timer.Reset(controlInterval)
		case <-ctl.c.ctx.Done():
			return
		}
		if err := ctl.runOnce(ctl.c.ctx); err != nil && ctl.c.ctx.Err() == nil {
			ctl.c.logger.Debug("controller reconciliation failed", "err", err)
		}
	}
}

func (ctl *controller) runOnce(ctx context.Context) error {
	s := ctl.c.metaShard()
	_, term, _ := s.Leader()
	if !s.IsLeader() {
		ctl.c.mu.Lock()
		ctl.liveness = nil
		ctl.c.mu.Unlock()
		return nil
	}
	now := ctl.c.clock.Now()
	img := ctl.c.forPlanning(ctl.c.machine.Image())
	ctl.c.mu.Lock()
	if ctl.liveness == nil || ctl.liveness.term != term {
		ctl.liveness = &livenessState{term: term, tracker: raftmeta.NewLiveness(ctl.c.cfg.SessionTimeout, now), reports: ctl.c.offline.lastReports(),
			inSync: syncTracker{lagMax: ctl.c.cfg.SessionTimeout, lagging: ctl.c.lastLagging(), nodes: make(map[base.NodeID]nodeProgress)}}
	}
	state := ctl.liveness
	cmds, _ := ctl.liveness.tracker.Decide(img, now)
	var gone, dead []base.NodeID
	for _, s := range ctl.liveness.tracker.Silent(img, now) {
		if s.For > restartSessions*ctl.c.cfg.SessionTimeout {
			gone = append(gone, s.Node)
		}
	}
	steady := steadyMax
	if ctl.c.cfg.ReplaceAfter > 0 {
		dead = state.tracker.Dead(img, ctl.c.cfg.ReplaceAfter, now)
		steady = min(steady, ctl.c.cfg.ReplaceAfter)
	}
	cmds = append(cmds, state.tracker.Back(img, steady, now)...)
	ctl.c.mu.Unlock()

	meta := img.Shard(raftmeta.MetadataShard)
	if meta == nil {
		return nil
	}
	due, err := raftmeta.PlanUpkeep(img, movesMax, gone)
	ctl.c.reportBlocked("cannot move replicas", err)
	ctl.c.reportBlocked("default replication factor is low for the cluster size", checkDefaultFactor(img))
	cmds = append(cmds, due...)
	var errs []error
	for _, cmd := range cmds {
		res, _, err := ctl.c.propose(ctx, cmd)
		if err == nil {
			err = res.Err()
		}
		if err != nil && !errors.Is(err, raftmeta.Stale) {
			errs = append(errs, err)
		}
		if f, ok := cmd.(*raftmeta.FenceBroker); ok && err == nil {
			ctl.c.logger.Warn("node fenced", "peer", f.Node)
		}
	}
	errs = append(errs, ctl.replaceDead(ctx, img, state, dead, now))
	if len(cmds) == 0 && meta.Moving() {
		errs = append(errs, ctl.c.advance(ctx, s.Shard, meta))
	}
	return errors.Join(errs...)
}

// checkDefaultFactor returns an error if the cluster has grown but its replication factor has not:
// operators would wrongly assume that it tolerates losing a node.
func checkDefaultFactor(img *raftmeta.Image) error {
	nodes := 0
	for b := range img.Brokers() {
		if !b.Draining {
			nodes++
		}
	}
	if s := img.Settings(); s.DefaultReplicationFactor < recommendedFactor && nodes >= recommendedFactor && s.GrowTo == 0 {
		return fmt.Errorf("default.replication.factor is %d, but there are enough nodes for %d; raise it with "+
			"Log.SetDefaultReplicationFactor", s.DefaultReplicationFactor, recommendedFactor)
	}
	return nil
}

// restartSessions is how many SessionTimeouts a restarting node may be absent.
const restartSessions = 3

// movesMax is how many shards are moved at a time.
const movesMax = 4

// reportBlocked logs that an operation is blocked, once per distinct error. A nil error marks it as
// resolved.
func (c *Node) reportBlocked(what string, err error) {
	if err == nil {
		c.faults.End(what)
		return
	}
	c.faults.Begin(slog.LevelWarn, what, err.Error(), err, what)
}

// recommendedFactor is the customary replication factor in Kafka.
const recommendedFactor = 3
