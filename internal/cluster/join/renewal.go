package join

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine"
)

// With Config.RenewNodeID, a host whose node was removed returns under a later id, while the seeds of
// all nodes keep naming its first. See docs/internals/decisions/0048-renew-removed-node-ids.md.

// renewSeeds replaces the ids in the seeds by those that the last known peers have now.
func (j *Joiner) renewSeeds() {
	if !j.core.Config.RenewNodeID {
		return
	}
	seeds := maps.Clone(j.seeds)
	for first, addr := range j.seeds {
		known := j.knownPeers() // sorted by id
		i := slices.IndexFunc(known, func(p knownPeer) bool {
			return p.Node == base.NodeID(first) || identity.Renews(p.Node, base.NodeID(first))
		})
		if i >= 0 && base.NodeID(first) != j.core.Self {
			delete(seeds, first)
			seeds[uint64(known[i].Node)] = addr
		}
	}
	j.seeds = seeds
}

// acceptRenewed gives the seeds that have responded under a later id that id.
func (j *Joiner) acceptRenewed(peers []helloResult) {
	for i := range peers {
		if g := &peers[i]; j.core.Config.RenewNodeID && g.err == nil && identity.Renews(g.reply.Node, g.Node) {
			g.Node = g.reply.Node
		}
	}
}

// explainRefusal returns the error for a join that members have rejected, whose response has only a
// text. If this node's id was removed, that is ErrNodeRemoved or a RenewedError.
func (j *Joiner) explainRefusal(ctx context.Context, members []identity.Member, refusal error) error {
	if !slices.ContainsFunc(j.helloAll(ctx, members), func(g helloResult) bool { return g.err == nil && g.reply.Removed }) {
		return refusal
	}
	if !j.core.Config.RenewNodeID || j.identity.Rejoins { // the directory has the removed node's data
		return fmt.Errorf("%w: %w", engine.ErrNodeRemoved, refusal)
	}
	next := j.core.Self + identity.RenewalStep
	j.core.Logger.Info("node id was removed from the cluster; joining with the next id", "next", next)
	return &identity.RenewedError{ID: next}
}
