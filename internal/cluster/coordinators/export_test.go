package coordinators

import (
	"context"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/coordinator"
)

// BlockLoads blocks GroupLog just before it records the leadership, until release is called.
func (g *Groups) BlockLoads() (release func()) {
	g.logs.mu.Lock()
	return g.logs.mu.Unlock
}

// ListOnce is one attempt of ListGroups for one __consumer_offsets partition.
func (g *Groups) ListOnce(ctx context.Context, p *core.Partition) (all []coordinator.GroupListing, listed bool, err error) {
	coord, err := g.core.Host.Coordinator(ctx, true)
	if err != nil {
		return nil, false, err
	}
	l := groupLister{g: g, coord: coord}
	errs, err := l.ask(ctx, p.Leader().Node, []*core.Partition{p})
	return l.all, err == nil && errs[0] == nil, nil
}
