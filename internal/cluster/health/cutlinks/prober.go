package cutlinks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
)

// tick is the time between two samples of a link that is in doubt.
const tick = 2 * slowMin

// Prober probes a node's peers, and exchanges its findings with them. It is safe for concurrent use.
type Prober struct {
	core     *core.Core
	interval time.Duration // between two samples of a healthy link

	mu      sync.Mutex
	links   map[base.NodeID]*link  // to each peer
	reports map[base.NodeID]report // from each peer that has found a link cut
	broken  []base.NodeID          // see Unsteady
}

// link is what this node knows about its link to one peer. Prober.mu guards all fields but peer.
type link struct {
	peer base.NodeID

	score    score
	failing  bool      // the last sample was bad
	sampling bool      // a goroutine is taking samples
	sampled  time.Time // when that goroutine last started
	flowing  int       // the number of successive ticks at which bytes had just arrived

	// These describe the last probe that has ended.
	roundTrip time.Duration // 0 if it has failed
	late      bool          // it has timed out, although bytes arrive from the peer
	// surplus is the Traffic.Surplus with the peer before the last probe that did not time out.
	surplus int64
}

// New returns a Prober, and registers the call that it serves.
func New(c *core.Core) *Prober {
	p := &Prober{core: c, interval: max(probeTimeout, c.Config.HeartbeatInterval),
		links: make(map[base.NodeID]*link), reports: make(map[base.NodeID]report)}
	c.Handle(rpc.KindReach, rpc.ToMembers, rpc.JSONHandler(p.serve))
	return p
}

// Run samples the links until the node closes.
func (p *Prober) Run() {
	var samplers sync.WaitGroup
	defer samplers.Wait()
	ctx := p.core.Ctx
	for base.Sleep(ctx, base.SystemClock{}, tick) == nil {
		for _, l := range p.dueLinks(time.Now()) {
			samplers.Go(func() { p.sampleWhileBad(ctx, l) })
		}
		var err error
		if alerts := p.Alerts(); len(alerts) > 0 {
			err = errors.New(strings.Join(alerts, "; "))
		}
		p.core.ReportBlocked("link between nodes is cut; moving their leaderships to other nodes", err)
	}
}

// dueLinks returns the links that need a sample at this tick, and marks them as being sampled.
func (p *Prober) dueLinks(now time.Time) (due []*link) {
	img := p.core.Machine.Image()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.links, func(peer base.NodeID, _ *link) bool { return img.Broker(peer) == nil || img.Broker(peer).Removed })
	maps.DeleteFunc(p.reports, func(_ base.NodeID, r report) bool { return now.After(r.expires) })
	for b := range img.Brokers() { // including fenced nodes, which may be cut off only from the controller
		if b.ID == p.core.Self {
			continue
		}
		if p.links[b.ID] == nil {
			p.links[b.ID] = &link{peer: b.ID, sampled: now}
		}
		l := p.links[b.ID]
		// A healthy link is probed only once per interval, which would miss most short outages. But Raft's heartbeats show
		// those at no cost. Once a link has a score, it is probed at every tick, because the heartbeats end when its leaders leave.
		interrupted := l.noteSilence(p.core.Traffic.Silence(b.ID))
		inDoubt := interrupted || l.score.at(now) > 0
		if !l.sampling && (inDoubt || now.Sub(l.sampled) >= p.interval) {
			l.sampling, l.sampled = true, now
			due = append(due, l)
		}
	}
	return due
}

// noteSilence records for how long nothing had arrived at a tick, and reports whether a steady flow of bytes has stopped.
func (l *link) noteSilence(silence time.Duration) (interrupted bool) {
	const steadyTicks = 2 // the peer's own probes come less often
	if silence < slowMin {
		l.flowing = min(l.flowing+1, steadyTicks)
		return false
	}
	interrupted = l.flowing == steadyTicks
	l.flowing = 0
	return interrupted
}

// sampleWhileBad takes samples of a link until one is not bad.
func (p *Prober) sampleWhileBad(ctx context.Context, l *link) {
	var probes sync.WaitGroup
	for bad := true; bad; {
		began := time.Now()
		bad = p.isBad(ctx, l, &probes)
		p.mu.Lock()
		l.failing = bad
		if bad {
			l.score.addBad(began, time.Now())
		}
		p.mu.Unlock()
	}
	// The next sample waits for the slow probes of this one. Otherwise probes would pile up on a congested link.
	probes.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	l.sampling = false
}

// Alerts describes the cut links. The texts are equal on all nodes, so that clients can merge them.
func (p *Prober) Alerts() (alerts []string) {
	for _, cut := range p.Cuts() {
		alerts = append(alerts, fmt.Sprintf("nodes %d and %d cannot reach each other reliably: their link is cut or slow, or has failed recently; "+
			"check the network between them; this alert lasts until the link has stayed healthy for a while", cut.A, cut.B))
	}
	return alerts
}
