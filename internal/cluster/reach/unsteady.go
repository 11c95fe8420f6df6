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

// Late returns the peers whose last probe has timed out, although bytes arrive from them and they have no cut link.
func (p *Prober) Late() []base.NodeID {
	p.mu.Lock()
	nodes := slices.Clone(p.late)
	p.mu.Unlock()
	return slices.DeleteFunc(nodes, func(node base.NodeID) bool { return p.Cuts(node) > 0 })
}

// Congested returns the peers that are Late behind this node's own data: they have since been sent more than they have
// sent. Probes time out on both ends of such a link, but only one finds this.
func (p *Prober) Congested() []base.NodeID {
	nodes := p.Late()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(nodes, func(node base.NodeID) bool { return p.core.Traffic.Surplus(node) <= p.surplus[node] })
}

// isSilent reports whether nothing has arrived from a node for as long as a probe takes to time out.
func (p *Prober) isSilent(node base.NodeID) bool { return p.core.Traffic.Silence(node) >= probeTimeout }
