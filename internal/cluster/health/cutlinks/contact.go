package cutlinks

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// RoundTrip returns the time in which the last probes reached a majority of the responding nodes, including this
// one. It returns 0 if no peer has responded.
func (p *Prober) RoundTrip() time.Duration {
	times, _ := p.roundTrips()
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// ReachesMajority reports whether a majority of the nodes, including this one, has responded to the last probes in time.
func (p *Prober) ReachesMajority() bool {
	times, peers := p.roundTrips()
	return 2*(len(times)+1) > peers+1
}

// roundTrips returns the times of the peers that have responded to their last probe, and the number of all peers.
func (p *Prober) roundTrips() (times []time.Duration, peers int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if l.roundTrip > 0 {
			times = append(times, l.roundTrip)
		}
	}
	return times, len(p.links)
}

// ConnectionLost records that a connection with a node has ended.
func (p *Prober) ConnectionLost(node base.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(p.broken, node) {
		p.broken = append(p.broken, node)
	}
}

// Unsteady returns the peers from which bytes still arrive, but whose last probe has timed out, or with which a
// connection has ended since the last call. A node can occur twice.
func (p *Prober) Unsteady() []base.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := p.broken
	p.broken = nil
	for _, l := range p.links {
		if l.late {
			nodes = append(nodes, l.peer)
		}
	}
	return slices.DeleteFunc(nodes, p.isSilent)
}

// Late returns the peers whose last probe has timed out, although bytes arrive from them. It omits a peer with a cut
// link, because that link is the fault, and not the node.
func (p *Prober) Late() []base.NodeID {
	return p.latePeers(func(*link) bool { return true })
}

// Congested returns the peers that are Late because the probe waits behind this node's own data. Probes time out at both ends
// of a congested link. The sending end is the one that has since sent more bytes than it has received.
func (p *Prober) Congested() []base.NodeID {
	return p.latePeers(func(l *link) bool { return p.core.Traffic.Surplus(l.peer) > l.surplus })
}

func (p *Prober) latePeers(match func(*link) bool) (nodes []base.NodeID) {
	cuts := p.Cuts()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if l.late && !cuts.Touch(l.peer) && match(l) {
			nodes = append(nodes, l.peer)
		}
	}
	return nodes
}

// isSilent reports whether nothing has arrived from a node for as long as a probe takes to time out.
func (p *Prober) isSilent(node base.NodeID) bool { return p.core.Traffic.Silence(node) >= probeTimeout }
