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

// isSilent reports whether nothing has arrived from a node for as long as a probe takes to time out.
func (p *Prober) isSilent(node base.NodeID) bool { return p.core.Traffic.Silence(node) >= probeTimeout }
