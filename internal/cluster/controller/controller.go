package controller

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/raftmeta"
)

// Controller acts for the cluster while this node leads the metadata shard.
type Controller struct {
	core     *core.Core
	health   *health.Monitor
	replicas *replicas.Manager
	surveyor *Surveyor
	tasks    core.Tasks
	now      func() time.Time // monotonic, so that a step of the clock replaces no node

	start sync.Once

	mu       sync.Mutex
	liveness *livenessState // non-nil while this node is the controller
}

// New returns a Controller, and registers the calls that it serves.
func New(c *core.Core, health *health.Monitor, replicas *replicas.Manager, surveyor *Surveyor) *Controller {
	ctl := &Controller{core: c, health: health, replicas: replicas, surveyor: surveyor, now: base.Steady(c.Clock)}
	c.Handle(rpc.KindHeartbeat, rpc.ToMembers, rpc.JSONHandler(ctl.ServeHeartbeat))
	return ctl
}

// Start starts the controller loop. Further calls have no effect.
func (ctl *Controller) Start() { ctl.start.Do(func() { ctl.tasks.Go(ctl.run) }) }

// Wait waits for the goroutines of ctl, which end once the core is canceled.
func (ctl *Controller) Wait() { ctl.tasks.Wait() }

// livenessState is the controller's record of node heartbeats.
type livenessState struct {
	term    uint64 // the controller's Raft term
	tracker *raftmeta.Liveness
	inSync  syncTracker
	reports routing.Reports
	// nextSpaceCheck is the earliest time to check again whether the live nodes have space for a
	// dead node's replicas. It is owned by Controller.run.
	nextSpaceCheck time.Time
}

// controlInterval is how often the controller runs in the absence of metadata changes.
const controlInterval = 500 * time.Millisecond

// run is the controller loop. While this node leads the metadata shard, it fences silent nodes,
// replaces lost replicas and those of nodes that stay dead, drains nodes, balances replicas,
// reconfigures the metadata shard, and raises the metadata version.
func (ctl *Controller) run() {
	w := ctl.core.Machine.Watch(nil)
	defer w.Close()
	timer := ctl.core.Clock.NewTimer(controlInterval)
	defer timer.Stop()
	for {
		slept := ctl.now()
		select {
		case <-w.News():
			w.Take()
		case <-timer.C():
			timer.Reset(controlInterval)
		case <-ctl.core.Ctx.Done():
			return
		}
		ctl.excusePause(ctl.now().Sub(slept) - controlInterval)
		if err := ctl.runOnce(ctl.core.Ctx); err != nil && ctl.core.Ctx.Err() == nil {
			ctl.core.Logger.Debug("controller reconciliation failed", "err", err)
		}
	}
}

// excusePause gives every node a new session if the controller has woken up late by half a session or more.
//
// When a host suspends all virtual machines of a cluster, no heartbeat arrives and no election takes place. After the
// pause, the controller would fence every node before its next heartbeat.
func (ctl *Controller) excusePause(late time.Duration) {
	_, manual := ctl.core.Clock.(interface{ Advance(time.Duration) }) // a test advances it to let sessions expire
	if manual || late < ctl.core.Config.SessionTimeout/2 {
		return
	}
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if ctl.liveness != nil {
		ctl.liveness.tracker = raftmeta.NewLiveness(ctl.core.Config.SessionTimeout, ctl.now())
	}
}

func (ctl *Controller) runOnce(ctx context.Context) error {
	s := ctl.core.MetaShard()
	_, term, _ := s.Leader()
	if !s.IsLeader() {
		ctl.mu.Lock()
		ctl.liveness = nil
		ctl.mu.Unlock()
		return nil
	}
	left, stuck := ctl.replicas.StepAside(ctx, s.Shard)
	if left {
		return nil
	}
	now := ctl.now()
	img := ctl.surveyor.ForPlanning(ctl.core.Machine.Image())
	ctl.mu.Lock()
	if ctl.liveness == nil || ctl.liveness.term != term {
		ctl.liveness = &livenessState{term: term, tracker: raftmeta.NewLiveness(ctl.core.Config.SessionTimeout, now), reports: ctl.health.LastReports(),
			inSync: syncTracker{lagMax: ctl.core.Config.SessionTimeout, lagging: ctl.health.LastLagging(), nodes: make(map[base.NodeID]nodeProgress)}}
	}
	state := ctl.liveness
	cmds, _ := ctl.liveness.tracker.Decide(img, now)
	var dead []base.NodeID
	gone := ctl.core.Eligibility.Table().Unable(eligibility.FinishMoves)
	for _, s := range ctl.liveness.tracker.Silent(img, now) {
		if s.For > core.RestartSessions*ctl.core.Config.SessionTimeout {
			gone = append(gone, s.Node)
		}
	}
	steady := steadyMax
	if ctl.core.Config.ReplaceAfter > 0 {
		dead = state.tracker.Dead(img, ctl.core.Config.ReplaceAfter, now)
		steady = min(steady, ctl.core.Config.ReplaceAfter)
	}
	cmds = append(cmds, state.tracker.Back(img, steady, now)...)
	ctl.mu.Unlock()

	meta := img.Shard(raftmeta.MetadataShard)
	if meta == nil {
		return nil
	}
	due, err := raftmeta.PlanUpkeep(img, movesMax, gone)
	ctl.core.ReportBlocked("cannot move replicas", err)
	ctl.core.ReportBlocked("default replication factor is low for the cluster size", checkDefaultFactor(img))
	cmds = append(cmds, due...)
	// An error means that a node is registered with an old release. core.RequireVersion reports that where it matters.
	raise, _ := raftmeta.PlanVersion(img, raftmeta.MetadataVersionBaseline)
	if raise != nil && !ctl.core.Config.LowestVersion {
		cmds = append(cmds, raise)
	}
	errs := []error{stuck}
	for _, cmd := range cmds {
		err := ctl.propose(ctx, term, cmd)
		if errors.Is(err, errDeposed) {
			return err
		}
		if err != nil && !errors.Is(err, raftmeta.Stale) {
			errs = append(errs, err)
		}
		if f, ok := cmd.(*raftmeta.FenceBroker); ok && err == nil {
			ctl.core.Logger.Warn("node fenced", "peer", f.Node)
		}
	}
	errs = append(errs, ctl.replaceDead(ctx, img, state, dead, now))
	if len(cmds) == 0 && meta.Moving() {
		errs = append(errs, ctl.replicas.Advance(ctx, s.Shard, meta))
	}
	return errors.Join(errs...)
}

var errDeposed = errors.New("leadership of the metadata shard is not confirmed")

// propose proposes a decision of the controller of a term, if this node still is that controller. A node that was paused,
// or whose disk hung, believes for a moment that it leads. Its peers have sent their heartbeats to its successor
// meanwhile, so it would fence them all.
func (ctl *Controller) propose(ctx context.Context, term uint64, cmd raftmeta.Command) error {
	s := ctl.core.MetaShard()
	err := s.ReadIndex(ctx)
	if _, current, _ := s.Leader(); err != nil || current != term {
		return errors.Join(errDeposed, err)
	}
	res, _, err := ctl.core.Propose(ctx, cmd)
	if err != nil {
		return err
	}
	return res.Err()
}

// checkDefaultFactor returns an error if the cluster has grown but its replication factor will not, as with two
// seeds or in a cluster of 0.6.0: operators would wrongly assume that it tolerates losing a node.
func checkDefaultFactor(img *raftmeta.Image) error {
	nodes := 0
	for b := range img.Brokers() {
		if !b.Draining {
			nodes++
		}
	}
	if s := img.Settings(); s.DefaultReplicationFactor < recommendedFactor && nodes >= recommendedFactor && s.GrowTo == 0 {
		return fmt.Errorf("default.replication.factor is %d, but there are enough nodes for %d; raise it with "+
			"Log.SetDefaultReplicationFactor or \"leat cluster replicate %[2]d\"", s.DefaultReplicationFactor, recommendedFactor)
	}
	return nil
}

// movesMax is how many shards are moved at a time.
const movesMax = 4

// recommendedFactor is the customary replication factor in Kafka.
const recommendedFactor = 3
