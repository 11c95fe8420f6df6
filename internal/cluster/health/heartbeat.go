package health

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health/cutlinks"
	"github.com/leatlog/leat/internal/cluster/health/latepeers"
	"github.com/leatlog/leat/internal/cluster/health/slownodes"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
)

// Monitor sends this node's heartbeats, and derives from the responses which replicas are in sync and
// which shards are offline.
type Monitor struct {
	core   *core.Core
	joiner *join.Joiner
	disks  *Disks
	vitals *slownodes.Monitor
	links  *cutlinks.Prober
	tasks  core.Tasks

	// serveHeartbeat serves a heartbeat while this node is the controller.
	serveHeartbeat func(context.Context, HeartbeatRequest) (HeartbeatReply, error)

	judging sync.Mutex // held by judge
	shunned latepeers.Set

	offline  offlineTracker
	fenced   fencedTracker
	Suspects *routing.Suspects
	lagging  atomic.Pointer[LaggingReplicas] // from the last heartbeat response; nil before the first
	beatNow  chan struct{}                   // capacity 1
	elected  chan struct{}                   // capacity 1; wakes announceLeaders
	stopping atomic.Bool                     // the node is about to close
	noQuorum atomic.Bool                     // no heartbeat was acknowledged for a SessionTimeout
}

// NewMonitor returns a Monitor.
func NewMonitor(c *core.Core, joiner *join.Joiner, disks *Disks) *Monitor {
	mon := &Monitor{core: c, joiner: joiner, disks: disks, links: cutlinks.New(c), Suspects: routing.NewSuspects(),
		beatNow: make(chan struct{}, 1), elected: make(chan struct{}, 1)}
	mon.vitals = newVitals(mon)
	disks.changed = mon.judge
	return mon
}

// Start starts the heartbeats of a registered node. While this node is the controller, it sends them to
// local.
func (mon *Monitor) Start(local func(context.Context, HeartbeatRequest) (HeartbeatReply, error)) {
	mon.serveHeartbeat = local
	mon.tasks.Go(mon.heartbeats)
	mon.tasks.Go(mon.announceLeaders)
	mon.tasks.Go(mon.links.Run)
	mon.tasks.Go(mon.runVitals)
}

// Elected makes the other nodes learn promptly that this node leads another shard. It does not block.
func (mon *Monitor) Elected() {
	base.Signal(mon.beatNow)
	base.Signal(mon.elected)
}

// LinkAlerts describes the cut links between nodes.
func (mon *Monitor) LinkAlerts() []string { return mon.links.Alerts() }

// NoQuorum reports whether no heartbeat was acknowledged for a SessionTimeout.
func (mon *Monitor) NoQuorum() bool { return mon.noQuorum.Load() }

// AnnounceShutdown makes the controller fence this node, which is about to close.
func (mon *Monitor) AnnounceShutdown(ctx context.Context) error {
	mon.stopping.Store(true)
	return mon.heartbeat(ctx)
}

// Wait waits for the goroutines of mon, which end once the core is canceled.
func (mon *Monitor) Wait() { mon.tasks.Wait() }

// HeartbeatReply lists all leaders known to the controller, the replicas that are out of sync, and
// the nodes' reports.
type HeartbeatReply struct {
	Leaders []routing.Leadership `json:"leaders,omitempty"`
	Lagging LaggingReplicas      `json:"lagging,omitempty"`
	Reports routing.Reports      `json:"reports,omitempty"`
}

// heartbeats sends heartbeats until the node closes or fails: at every interval, and immediately
// when this node becomes a shard leader, so that the controller learns of it.
func (mon *Monitor) heartbeats() {
	base.Signal(mon.beatNow)
	timer := mon.core.Clock.NewTimer(mon.core.Config.HeartbeatInterval)
	defer timer.Stop()
	acknowledged := mon.core.Clock.Now()
	for {
		select {
		case <-timer.C():
		case <-mon.beatNow:
		case <-mon.core.Failing.Done():
			mon.noQuorum.Store(true)
			mon.announceFailure()
			return
		case <-mon.core.Ctx.Done():
			return
		}
		mon.surveyLeaders()
		mon.surveyFenced()
		mon.logMissingListener()
		ctx, cancel := context.WithTimeout(mon.core.Ctx, mon.core.Config.HeartbeatInterval+2*mon.links.RoundTrip())
		err := mon.heartbeat(ctx)
		cancel()
		if err == nil {
			acknowledged = mon.core.Clock.Now()
		}
		mon.noQuorum.Store(err != nil && mon.core.Clock.Now().Sub(acknowledged) >= mon.core.Config.SessionTimeout)
		if err != nil && mon.core.Ctx.Err() == nil {
			mon.core.Logger.Debug("heartbeat failed", "err", err)
			if remote, ok := errors.AsType[*multiraft.RemoteError](err); ok && remote.Code == rpc.CodeRemoved {
				mon.joiner.MarkRemoved() // the removal may never reach this node's metadata
			}
		}
		timer.Reset(mon.core.Config.HeartbeatInterval)
	}
}

// announceFailure notifies the controller that this failed node is stopping. Otherwise the node
// would be assigned new replicas until its session expires. It repeats that for a SessionTimeout, because the
// responses name the node's successors, to which its workers and members must return their work.
func (mon *Monitor) announceFailure() {
	for _, l := range mon.core.Leaders.Led(mon.core.Self) {
		mon.core.Leaders.Lost(l) // including the metadata shard, so that the heartbeat goes to the new controller
	}
	ctx, cancel := context.WithTimeout(mon.core.Ctx, mon.core.Config.SessionTimeout)
	defer cancel()
	for {
		if err := mon.AnnounceShutdown(ctx); err != nil && mon.core.Ctx.Err() == nil {
			mon.core.Logger.Debug("announcing node failure to the controller failed", "err", err)
		}
		if base.Sleep(ctx, mon.core.Clock, mon.core.Config.HeartbeatInterval/2) != nil {
			return
		}
	}
}

func (mon *Monitor) heartbeat(ctx context.Context) error {
	req := HeartbeatRequest{Node: mon.core.Self, Epoch: mon.core.BrokerEpoch().Epoch, Led: mon.core.Leaders.Led(mon.core.Self), Stopping: mon.stopping.Load(), Applied: mon.appliedIndexes(),
		Report: mon.offline.ownReport()}
	return mon.core.AskController(ctx, func(addr string) error {
		var reply HeartbeatReply
		var err error
		if addr == "" {
			reply, err = mon.serveHeartbeat(ctx, req)
			err = mon.core.ToRemoteError(err)
		} else {
			reply, err = rpc.AskApart[HeartbeatReply](ctx, mon.core.Transport, addr, rpc.KindHeartbeat, req)
		}
		if err == nil {
			mon.lagging.Store(&reply.Lagging)
			mon.offline.reports.Store(&reply.Reports)
			mon.judge() // the reports name the hung disks
			for _, l := range reply.Leaders {
				mon.core.Hear(l)
			}
		}
		return err
	})
}

// HeartbeatRequest is a node's heartbeat, with the shards that it leads.
type HeartbeatRequest struct {
	Node  base.NodeID          `json:"node"`
	Epoch base.RaftIndex       `json:"epoch"`
	Led   []routing.Leadership `json:"led,omitempty"`
	// Stopping is set if the node is about to close.
	Stopping bool           `json:"stopping,omitempty"`
	Applied  AppliedIndexes `json:"applied"`
	Report   routing.Report `json:"report,omitzero"`
}

// announceTimeout bounds how long a silent node delays the next announcement.
const announceTimeout = 250 * time.Millisecond

// announceLeaders sends this node's leaderships to the other nodes whenever it is
// elected, until the node closes. A node that misses them learns them from its next heartbeat.
func (mon *Monitor) announceLeaders() {
	for {
		select {
		case <-mon.elected:
		case <-mon.core.Ctx.Done():
			return
		}
		ctx, cancel := context.WithTimeout(mon.core.Ctx, announceTimeout)
		img, led := mon.core.Machine.Image(), mon.core.Leaders.Led(mon.core.Self)
		var all sync.WaitGroup
		for b := range img.Brokers() {
			if b.ID == mon.core.Self || !b.Live() || len(led) == 0 {
				continue
			}
			var news core.AwaitRequest
			for _, l := range led {
				s := img.Shard(l.Shard)
				if s == nil {
					continue
				}
				if _, replicates := s.On(b.ID); replicates {
					news.Led = append(news.Led, l)
				} else {
					news.Leaders = append(news.Leaders, l)
				}
			}
			all.Go(func() {
				if _, err := rpc.Ask[core.AwaitReply](ctx, mon.core.Transport, b.RaftAddr, rpc.KindAwait, news); err != nil {
					mon.core.Logger.Debug("announcing leaderships failed", "peer", b.ID, "err", err)
				}
			})
		}
		all.Wait()
		cancel()
	}
}

// logMissingListener logs while this node lacks a listener.
func (mon *Monitor) logMissingListener() {
	var err error
	if name := listen.MissingListener(mon.core.Machine.Image(), mon.core.Self); name != "" {
		err = fmt.Errorf("clients of listener %q cannot use the partitions that no other node can lead", name)
	}
	mon.core.ReportBlocked("node lacks a listener that other nodes have; transferring its leaderships", err)
}
