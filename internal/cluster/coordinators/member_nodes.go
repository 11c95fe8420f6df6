package coordinators

import (
	"cmp"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/coordinator"
)

// NewMemberID implements engine.GroupBackend.
func (g *Groups) NewMemberID(endsWithNode bool) (id string, session time.Duration) {
	var epoch uint64
	if endsWithNode {
		epoch, session = g.core.Epoch(), max(g.core.Config.SessionTimeout, coordinator.NodeGrace)
	}
	return coordinator.NodeMemberID(g.core.Self, epoch), session
}

// Stretch implements engine.GroupBackend.
func (g *Groups) Stretch(timeout time.Duration) time.Duration { return g.core.Pace().Stretch(timeout) }

// MemberNode implements engine.GroupBackend.
func (g *Groups) MemberNode(member string) coordinator.NodeState {
	if coordinator.IsDialedMember(member) {
		return coordinator.NodeState{ServerStart: g.starts.latest(), Grace: g.Stretch(base.ReclaimTimeout)}
	}
	node, epoch := coordinator.NodeOfMember(member)
	if node == 0 {
		return coordinator.NodeState{}
	}
	b := g.core.Machine.Image().Broker(node)
	gone := b != nil && epoch != 0 && (b.Epoch > epoch || b.Epoch == epoch && !b.Live())
	if !g.core.May(node, eligibility.TakeWork) {
		return coordinator.NodeState{Sick: true, Gone: gone}
	}
	return coordinator.NodeState{Gone: gone}
}

// followNodes notifies the coordinator when a result of MemberNode may have changed, until the node closes.
func (g *Groups) followNodes() {
	w := g.core.Machine.Watch(nil)
	defer w.Close()
	judged, moved := g.core.Eligibility.Next(), g.core.Leaders.Next()
	for sick := g.core.Eligibility.Table().Unable(eligibility.TakeWork); ; {
		var changed []base.NodeID
		select {
		case <-judged:
			judged = g.core.Eligibility.Next()
			before := sick
			sick = g.core.Eligibility.Table().Unable(eligibility.TakeWork)
			changed = slices.Concat(before, sick)
		case <-moved:
			moved = g.core.Leaders.Next()
			g.starts.observeLeaderChange()
		case <-w.News():
			d, _ := w.Take()
			for b := range d.Brokers() {
				changed = append(changed, cmp.Or(b.New, b.Old).ID)
				if g.starts.observe(b.New) {
					changed = append(changed, coordinator.DialedNode)
				}
			}
		case <-g.core.Ctx.Done():
			return
		}
		if coord := g.core.Host.ExistingCoordinator(); len(changed) > 0 && coord != nil {
			coord.NodesChanged(changed...)
		}
	}
}
