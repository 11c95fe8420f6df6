package reach

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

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
	nodes := append(p.broken, p.late...)
	p.broken = nil
	return slices.DeleteFunc(nodes, p.isSilent)
}

// Congested returns the peers whose last probe has timed out behind this node's own data: they are not cut off, and
// have since been sent more than they have sent. Probes fail on both ends of such a link, but only one finds this.
func (p *Prober) Congested() []base.NodeID {
	p.mu.Lock()
	nodes := slices.DeleteFunc(slices.Clone(p.late), func(node base.NodeID) bool { return p.core.Traffic.Surplus(node) <= p.surplus[node] })
	p.mu.Unlock()
	return slices.DeleteFunc(nodes, func(node base.NodeID) bool { return p.Cuts(node) > 0 })
}

// isSilent reports whether nothing has arrived from a node for as long as a probe takes to time out.
func (p *Prober) isSilent(node base.NodeID) bool { return p.core.Traffic.Silence(node) >= probeTimeout }
