package reach

import (
	"context"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// gapMin is the silence after which a link is checked. Raft's heartbeats leave shorter gaps.
	gapMin = 250 * time.Millisecond
	// steadySamples is how many successive samples without a gap show that a link carries heartbeats.
	steadySamples = 3
	// A link flaps if flapOutages outages begin within flapWindow.
	flapOutages = 3
	flapWindow  = 10 * time.Minute
	// watchTime is how long a suspect link is checked even without heartbeats, which end when its leaders leave.
	watchTime = 30 * time.Second
)

// history has the recent outages of the link to one peer.
type history struct {
	steady   int  // successive samples without a gap
	checking bool // a check is in progress
	down     bool // no probe has returned promptly since the last outage
	// outages has the times at which the last ones began, oldest first.
	outages                     [flapOutages]time.Time
	watchedUntil, flappingUntil time.Time
}

// sample records for how long the link has been silent, and reports whether it needs a check.
func (h *history) sample(silence time.Duration, now time.Time) bool {
	watched := now.Before(h.watchedUntil) || now.Before(h.flappingUntil)
	h.down = h.down && watched
	if silence < gapMin {
		h.steady = min(h.steady+1, steadySamples)
		return h.down
	}
	interrupted := h.steady == steadySamples
	h.steady = 0
	return watched || interrupted
}

// fail records that the link is down. A flapping link is held for longer than two of its periods.
func (h *history) fail(now time.Time) {
	if !h.down {
		copy(h.outages[:], h.outages[1:])
		h.down, h.outages[flapOutages-1] = true, now
	}
	h.watchedUntil = now.Add(watchTime)
	if span := h.outages[flapOutages-1].Sub(h.outages[0]); span <= flapWindow && h.watchedUntil.Add(span).After(h.flappingUntil) {
		h.flappingUntil = h.watchedUntil.Add(span)
	}
}

// watchGaps finds the outages that the rounds of probes miss, until ctx ends. It sends nothing on healthy links.
func (p *Prober) watchGaps(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	for base.Sleep(ctx, base.SystemClock{}, p.interval/(probeTimeout/gapMin)) == nil {
		peers := p.peers()
		p.mu.Lock()
		for _, node := range peers {
			if h := p.historyLocked(node); h.sample(p.core.Traffic.Silence(node), time.Now()) && !h.checking && len(peers) > 1 {
				h.checking = true
				checks.Go(func() { p.check(ctx, node, h) })
			}
		}
		p.mu.Unlock()
	}
}

// check records an outage if a node stays silent before and after it responds to a witness. A node that pauses or
// restarts is silent to the witness too, and then responds to both.
func (p *Prober) check(ctx context.Context, node base.NodeID, h *history) {
	began, limit := time.Now(), max(gapMin, slowFactor*p.RoundTrip())
	var probes sync.WaitGroup
	staysSilent := func() bool {
		probes.Go(func() { p.findRecovery(ctx, node, h, limit) })
		return base.Sleep(ctx, base.SystemClock{}, limit) == nil && time.Since(began) < p.core.Traffic.Silence(node)
	}
	if staysSilent() && p.hasShortcut(ctx, node, p.lastHeard(node), limit) && staysSilent() {
		p.update(func(now time.Time) {
			h.fail(now)
			p.holdFlappingLocked(now)
		})
	}
	probes.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	h.checking = false
}

// findRecovery ends an outage if a probe returns within limit. A late probe is repeated at once, because the link may
// be up only briefly.
func (p *Prober) findRecovery(ctx context.Context, node base.NodeID, h *history, limit time.Duration) {
	for range 2 {
		sent := time.Now()
		if _, err := p.ask(ctx, node, 0); err != nil {
			return
		}
		if time.Since(sent) < limit {
			p.mu.Lock()
			h.down = false
			p.mu.Unlock()
			return
		}
	}
}

// lastHeard returns the peer from which bytes have arrived last, other than except.
func (p *Prober) lastHeard(except base.NodeID) (last base.NodeID) {
	for _, node := range p.peers() {
		if node != except && (last == 0 || p.core.Traffic.Silence(node) < p.core.Traffic.Silence(last)) {
			last = node
		}
	}
	return last
}

// holdFlappingLocked gives each flapping link a finding. It ranks as slow, since it carries bytes at times.
func (p *Prober) holdFlappingLocked(now time.Time) {
	for node, h := range p.histories {
		l := link{p.core.Self, node}
		if _, found := p.cut[l]; !found && now.Before(h.flappingUntil) && !p.earlierPeer.Load() {
			p.cut[l] = finding{until: now, slow: true} // each round renews it
		}
	}
}

func (p *Prober) historyLocked(node base.NodeID) *history {
	if p.histories[node] == nil {
		p.histories[node] = new(history)
	}
	return p.histories[node]
}
