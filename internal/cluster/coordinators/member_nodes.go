package coordinators

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
)

// The id of an in-process member is "leat.NODE.EPOCH.RANDOM". The group's records thus keep the member's node
// across coordinators of any version. EPOCH is the broker epoch, or 0 if the member's session outlasts its node.
const memberPrefix = "leat."

// NewMemberID implements engine.GroupBackend.
func (g *Groups) NewMemberID(endsWithNode bool) (id string, session time.Duration) {
	var epoch uint64
	if endsWithNode {
		epoch, session = g.core.Epoch(), max(g.core.Config.SessionTimeout, coordinator.NodeGrace)
	}
	return fmt.Sprintf("%s%d.%d.%s", memberPrefix, g.core.Self, epoch, coordinator.NewMemberID()), session
}

func parseMemberID(id string) (node base.NodeID, epoch base.RaftIndex, ok bool) {
	var numbers [2]uint64
	id, ok = strings.CutPrefix(id, memberPrefix)
	for i := 0; ok && i < len(numbers); i++ {
		field, rest, found := strings.Cut(id, ".")
		n, err := strconv.ParseUint(field, 10, 64)
		numbers[i], id, ok = n, rest, found && err == nil
	}
	return base.NodeID(numbers[0]), base.RaftIndex(numbers[1]), ok
}

// MemberNode implements engine.GroupBackend.
func (g *Groups) MemberNode(member string) coordinator.NodeState {
	node, epoch, ok := parseMemberID(member)
	if !ok {
		return coordinator.NodeState{}
	}
	b := g.core.Machine.Image().Broker(node)
	gone := b != nil && epoch != 0 && (b.Epoch > epoch || b.Epoch == epoch && !b.Live())
	return coordinator.NodeState{Sick: g.core.Vitals.Sick(node), Gone: gone}
}

// followNodes notifies the coordinator when a result of MemberNode may have changed, until the node closes.
func (g *Groups) followNodes() {
	w := g.core.Machine.Watch(nil)
	defer w.Close()
	for judged := g.core.Vitals.Next(); ; {
		changed := false
		select {
		case <-judged:
			judged, changed = g.core.Vitals.Next(), true
		case <-w.News():
			d, _ := w.Take()
			for range d.Brokers() {
				changed = true
			}
		case <-g.core.Ctx.Done():
			return
		}
		if coord := g.core.Host.ExistingCoordinator(); changed && coord != nil {
			coord.NodesChanged()
		}
	}
}
