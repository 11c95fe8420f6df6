package cutlinks

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/multiraft"
)

const (
	// probeTimeout bounds a probe. It is also the least time between two probes of a healthy link.
	probeTimeout = 2 * time.Second
	// A response is slow if it takes slowMin, and slowFactor times as long as the one that it is compared with.
	slowMin    = 250 * time.Millisecond
	slowFactor = 5
)

func slowAfter(usual time.Duration) time.Duration { return max(slowMin, slowFactor*usual) }

// isBad takes one sample of the link to a peer. The sample is bad if the peer is slow or silent both before and after
// it responds through a third node, the witness. Probes that are still waiting for their response remain in probes.
func (p *Prober) isBad(ctx context.Context, l *link, probes *sync.WaitGroup) bool {
	if p.respondsWithin(ctx, l, slowAfter(p.RoundTrip()), probeTimeout, probes) {
		return false // the usual case, which takes one probe
	}

	witness := p.witnessFor(l)
	if witness == 0 {
		return false
	}
	began := time.Now()
	relayed, err := p.ask(ctx, witness, l.peer, probeTimeout)
	if err != nil {
		return false // the peer is down or paused, or this node is isolated, and the link says nothing about either
	}
	detour := time.Since(began)

	// Probes also wait behind a large transfer. That link works, and another leader would only begin the transfer again.
	saturated := p.core.Traffic.Saturated(l.peer) || slices.Contains(relayed.Saturated, p.core.Self)
	if saturated {
		return false
	}

	// The peer may have been paused or restarting during the first probe, and have returned just in time for the witness.
	// Then it responds to this one.
	limit := slowAfter(detour)
	return !p.respondsWithin(ctx, l, limit, max(limit, probeTimeout), probes) && ctx.Err() == nil
}

// respondsWithin probes a peer directly, and reports whether it has responded within limit. A slower probe continues until its
// timeout: canceling it would close its connection, and the next probe would be slow because it has to connect.
//
// It waits for the whole limit even if the connection is refused at once, so that every bad sample takes its time.
func (p *Prober) respondsWithin(ctx context.Context, l *link, limit, timeout time.Duration, probes *sync.WaitGroup) bool {
	responded := make(chan struct{}) // closed by the probe, if it gets a response
	probes.Go(func() {
		if p.probe(ctx, l, timeout) {
			close(responded)
		}
	})
	late := time.NewTimer(min(limit, timeout))
	defer late.Stop()
	select {
	case <-responded:
		return true
	case <-late.C:
	case <-ctx.Done():
	}
	return false
}

// probe sends one probe over a link, and records the outcome. An error that the peer has sent counts as a response.
func (p *Prober) probe(ctx context.Context, l *link, timeout time.Duration) (responded bool) {
	sent, surplus := time.Now(), p.core.Traffic.Surplus(l.peer)
	_, err := p.ask(ctx, l.peer, 0, timeout)
	_, isRemote := errors.AsType[*multiraft.RemoteError](err)
	timedOut := errors.Is(err, context.DeadlineExceeded)

	p.mu.Lock()
	defer p.mu.Unlock()
	l.roundTrip = 0
	if err == nil {
		l.roundTrip = max(time.Since(sent), 1)
	}
	l.late = timedOut && !p.isSilent(l.peer)
	if !timedOut {
		l.surplus = surplus
	}
	return err == nil || isRemote
}

// witnessFor returns a random other peer that has responded to its last probe, or 0.
func (p *Prober) witnessFor(l *link) base.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	var witnesses []base.NodeID
	for _, other := range p.links {
		if other != l && other.roundTrip > 0 {
			witnesses = append(witnesses, other.peer)
		}
	}
	if len(witnesses) == 0 {
		return 0
	}
	return witnesses[rand.IntN(len(witnesses))]
}
