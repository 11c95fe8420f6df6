// Package reach finds cut links: pairs of nodes that cannot reach each other, although a third node reaches both.
// A link that is far slower than the way through that node counts as cut, as does one that fails repeatedly.
//
// Raft keeps a leader at either end of such a link, since it has a quorum. But the other end can then neither
// write to that leader nor send it transaction markers, which blocks rows and consumers on all nodes. Leaders
// therefore move to the nodes with the fewest cut links.
//
// Its probes also give the health signal each node's round trip, and the peers with unsteady contact or a congested link.
//
// The result is advisory. Nodes may briefly disagree about it, and no guarantee depends on it.
package reach

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/replication"
)

const (
	// probeTimeout bounds a probe. It is also the least time between two rounds of probes.
	probeTimeout = 2 * time.Second
	// silenceMin is how long a link must fail, also if its connections are refused at once.
	silenceMin = 2 * probeTimeout
	// trafficLifetime is how long received bytes show that a link works. Those that were in flight when it was cut
	// no longer count after silenceMin.
	trafficLifetime = silenceMin - probeTimeout/4
	// witnessesMax bounds the peers that are asked to probe a silent node.
	witnessesMax = 3
	// holdRounds is how many intervals a finding lasts. That of a flapping link lasts longer.
	holdRounds = 7
)

// probe is the request and the response of rpc.KindReach.
type probe struct {
	From base.NodeID `json:"from"`
	// Cut lists the nodes to which the sender has found its link cut.
	Cut []base.NodeID `json:"cut,omitempty"`
	// Slow lists the nodes of Cut whose links are slow, but carry bytes in both directions.
	Slow []base.NodeID `json:"slow,omitempty"`
	// Relay asks the receiver to probe that node, and to return an error if it is silent.
	Relay base.NodeID `json:"relay,omitempty"`
	// Unheard lists the nodes from which the sender receives nothing. The response to a Relay has the list of that node.
	Unheard []base.NodeID `json:"unheard,omitempty"`
	// Saturated lists the nodes whose frames arrive slowly. It is relayed like Unheard.
	Saturated []base.NodeID `json:"saturated,omitempty"`
}

// link is a cut link, as found by the node from.
type link struct{ from, to base.NodeID }

// finding describes a cut link.
type finding struct {
	until time.Time // when it expires
	slow  bool      // it still carries bytes in both directions
}

// Prober probes a node's peers, and exchanges its findings with them. It is safe for concurrent use.
type Prober struct {
	core      *core.Core
	interval  time.Duration
	roundTrip atomic.Int64
	majority  atomic.Bool // see ReachesMajority
	// earlierPeer is whether the last round reached a release that ignores cut links.
	earlierPeer atomic.Bool
	// slowSince has the time from which each slow link has been slow. Only Run uses it.
	slowSince map[base.NodeID]time.Time

	mu           sync.Mutex
	cut          map[link]finding
	histories    map[base.NodeID]*history
	broken, late []base.NodeID // see Unsteady
	// surplus has the Traffic.Surplus with each peer before the last probe that did not time out.
	surplus map[base.NodeID]int64
}

// New returns a Prober, and registers the call that it serves.
func New(c *core.Core) *Prober {
	p := &Prober{core: c, interval: max(probeTimeout, c.Config.HeartbeatInterval), cut: make(map[link]finding),
		histories: make(map[base.NodeID]*history), surplus: make(map[base.NodeID]int64)}
	c.Handle(rpc.KindReach, rpc.ToMembers, rpc.JSONHandler(p.serve))
	return p
}

// Cuts returns the number of a node's cut links. A silent link counts twice, because a slow or flapping one is still of use.
func (p *Prober) Cuts(node base.NodeID) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l, f := range p.cut {
		if back, mutual := p.cut[link{l.to, l.from}]; l.from == node || l.to == node && !mutual {
			n++
			if !f.slow || mutual && !back.slow {
				n++
			}
		}
	}
	return n
}

// RoundTrip returns the time in which the last probes reached a majority of the responding nodes, including this
// one. It returns 0 if no peer has responded.
func (p *Prober) RoundTrip() time.Duration { return time.Duration(p.roundTrip.Load()) }

// ReachesMajority reports whether a majority of the nodes, including this one, has responded to the last probes in time.
func (p *Prober) ReachesMajority() bool { return p.majority.Load() }

// Alerts describes the cut links. The texts are equal on all nodes, so that clients can merge them.
func (p *Prober) Alerts() (alerts []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.cut {
		alerts = append(alerts, fmt.Sprintf("nodes %d and %d cannot reach each other reliably: their link is cut or slow, or has failed recently; "+
			"check the network between them; this alert lasts until the link has stayed healthy for a while", min(l.from, l.to), max(l.from, l.to)))
	}
	slices.Sort(alerts)
	return slices.Compact(alerts)
}

// Run probes the peers until the node closes.
func (p *Prober) Run() {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { p.watchGaps(p.core.Ctx) })
	ticker := time.NewTicker(p.interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-p.core.Ctx.Done():
			return
		}
		p.round(p.core.Ctx)
		var err error
		if alerts := p.Alerts(); len(alerts) > 0 {
			err = errors.New(strings.Join(alerts, "; "))
		}
		p.core.ReportBlocked("link between nodes is cut; moving their leaderships to other nodes", err)
	}
}

// peers includes the fenced nodes, which may be cut off only from the controller.
func (p *Prober) peers() (peers []base.NodeID) {
	for b := range p.core.Machine.Image().Brokers() {
		if b.ID != p.core.Self {
			peers = append(peers, b.ID)
		}
	}
	return peers
}

// round probes all peers.
func (p *Prober) round(ctx context.Context) {
	var silent, late, witnesses []base.NodeID
	peers := p.peers()
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	began, errs := time.Now(), make([]error, len(peers))
	took, surplus := make([]time.Duration, len(peers)), make([]int64, len(peers))
	fanout.Each(len(peers), func(i int) {
		sent := time.Now()
		surplus[i] = p.core.Traffic.Surplus(peers[i])
		if _, errs[i] = p.ask(ctx, peers[i], 0); errs[i] == nil {
			took[i] = max(time.Since(sent), 1)
		}
	})
	responded := slices.DeleteFunc(slices.Clone(took), func(d time.Duration) bool { return d == 0 })
	p.majority.Store(2*(len(responded)+1) > len(peers)+1)
	p.roundTrip.Store(int64(median(responded)))
	for i, err := range errs {
		if errors.Is(err, context.DeadlineExceeded) && !p.isSilent(peers[i]) {
			late = append(late, peers[i])
		}
	}
	p.update(func(now time.Time) {
		p.late = late
		for i, err := range errs {
			if !errors.Is(err, context.DeadlineExceeded) {
				p.surplus[peers[i]] = surplus[i]
			}
		}
		maps.DeleteFunc(p.cut, func(_ link, f finding) bool { return now.After(f.until) })
		maps.DeleteFunc(p.histories, func(node base.NodeID, _ *history) bool { return !slices.Contains(peers, node) })
		p.holdFlappingLocked(now)
	})
	for i, err := range errs {
		remote, responded := errors.AsType[*replication.RemoteError](err)
		switch {
		case err == nil:
			witnesses = append(witnesses, peers[i])
		case !responded:
			silent = append(silent, peers[i])
		case remote.Code != rpc.CodeRetry:
			p.earlierPeer.Store(true)
			return // an earlier version, which would return the leaderships
		}
	}
	p.earlierPeer.Store(false)
	p.findSlowLinks(ctx, peers, took, errs)
	fanout.Each(len(silent), func(i int) {
		if p.isCut(ctx, silent[i], began, witnesses[:min(len(witnesses), witnessesMax)]) {
			p.update(func(now time.Time) { p.cut[link{p.core.Self, silent[i]}] = p.newFinding(now, false) })
		}
	})
}

// median returns the lower median of the times, or 0. It modifies the slice.
func median(times []time.Duration) time.Duration {
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// isCut reports whether a node that has been silent since the given time stays so for silenceMin, while it responds to
// a witness. Probes also time out on a saturated link, so one that carries any bytes in both directions is not cut.
func (p *Prober) isCut(ctx context.Context, node base.NodeID, since time.Time, witnesses []base.NodeID) bool {
	for {
		if running, _ := p.askAbout(ctx, node, witnesses); !running {
			return false
		}
		if _, err := p.ask(ctx, node, 0); err == nil || ctx.Err() != nil {
			return false
		}
		left := silenceMin - time.Since(since)
		if left <= 0 {
			break
		}
		if base.Sleep(ctx, base.SystemClock{}, left) != nil {
			return false
		}
	}
	if !p.hears(node) {
		return true
	}
	_, unheard := p.askAbout(ctx, node, witnesses)
	return unheard
}

func (p *Prober) hears(node base.NodeID) bool { return p.core.Traffic.Silence(node) < trafficLifetime }

// askAbout reports whether a witness reaches a node, and whether that node receives nothing from this one.
func (p *Prober) askAbout(ctx context.Context, node base.NodeID, witnesses []base.NodeID) (running, unheard bool) {
	responses, errs := make([]probe, len(witnesses)), make([]error, len(witnesses))
	fanout.Each(len(witnesses), func(i int) { responses[i], errs[i] = p.ask(ctx, witnesses[i], node) })
	i := slices.Index(errs, nil)
	return i >= 0, i >= 0 && slices.Contains(responses[i].Unheard, p.core.Self)
}

func (p *Prober) ask(ctx context.Context, node, relay base.NodeID) (probe, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req := p.findings()
	req.Relay = relay
	resp, err := rpc.Ask[probe](ctx, p.core.Transport, p.core.RaftAddr(node), rpc.KindReach, req)
	if err == nil {
		p.learn(resp)
	}
	return resp, err
}

func (p *Prober) serve(ctx context.Context, req probe) (probe, error) {
	p.learn(req)
	resp := p.findings()
	if req.Relay != 0 {
		relayed, err := p.ask(ctx, req.Relay, 0)
		resp.Unheard, resp.Saturated = relayed.Unheard, relayed.Saturated
		return resp, err
	}
	for b := range p.core.Machine.Image().Brokers() {
		if b.ID != p.core.Self && !p.hears(b.ID) {
			resp.Unheard = append(resp.Unheard, b.ID)
		}
		if p.core.Traffic.Saturated(b.ID) {
			resp.Saturated = append(resp.Saturated, b.ID)
		}
	}
	return resp, nil
}

func (p *Prober) newFinding(now time.Time, slow bool) finding {
	return finding{until: now.Add(holdRounds * p.interval), slow: slow}
}

// findings returns this node's own findings.
func (p *Prober) findings() probe {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := probe{From: p.core.Self}
	for l, f := range p.cut {
		if l.from != own.From {
			continue
		}
		if own.Cut = append(own.Cut, l.to); f.slow {
			own.Slow = append(own.Slow, l.to)
		}
	}
	return own
}

// learn replaces a peer's findings.
func (p *Prober) learn(peer probe) {
	p.update(func(now time.Time) {
		maps.DeleteFunc(p.cut, func(l link, _ finding) bool { return l.from == peer.From })
		for _, to := range peer.Cut {
			p.cut[link{peer.From, to}] = p.newFinding(now, slices.Contains(peer.Slow, to))
		}
	})
}

// update calls change with p.mu held. If the links have changed, the local leaders reevaluate their leadership.
func (p *Prober) update(change func(now time.Time)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := maps.Clone(p.cut)
	if change(time.Now()); !maps.EqualFunc(before, p.cut, func(a, b finding) bool { return a.slow == b.slow }) {
		for _, sh := range p.core.Shards.All() {
			sh.Kick()
		}
	}
}
