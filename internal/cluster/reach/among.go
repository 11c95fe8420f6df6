package reach

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// CutAmong reports whether a link between two of the nodes is cut. One that is merely slow counts only with orSlow.
func (p *Prober) CutAmong(nodes []base.NodeID, orSlow bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l, f := range p.cut {
		if (orSlow || !f.slow) && slices.Contains(nodes, l.from) && slices.Contains(nodes, l.to) {
			return true
		}
	}
	return false
}
