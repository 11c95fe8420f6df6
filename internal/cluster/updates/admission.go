package updates

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
)

// Admission checks updates on the leaders of their partitions, and grants the nodes' turns.
type Admission struct {
	core *core.Core

	turns turn.Queue[turnID] // of all nodes, for the shards that this node leads
}

// NewAdmission returns an Admission, and registers the calls that it serves.
func NewAdmission(c *core.Core) *Admission {
	ad := &Admission{core: c}
	c.Handle(rpc.KindTurn, rpc.ToMembersOnceServing, rpc.JSONHandler(ad.serveTurn))
	return ad
}

// errTurnHeld rejects an update that would overtake another node's turn.
var errTurnHeld = fmt.Errorf("%w: another node has the turn for the row", store.ErrRowChanged)

// serveTurn does not confirm that this node leads: the turns of a former leader only have no effect.
func (ad *Admission) serveTurn(ctx context.Context, req turnRequest) (turnReply, error) {
	if ad.endShunnedTurns(); ad.core.Shunned.Has(req.ID.Node) {
		return turnReply{}, fmt.Errorf("node %d has poor contact with node %d, and could not use a turn in time", req.ID.Node, ad.core.Self)
	}
	t := ad.turns.Find(func(id turnID) bool { return id == req.ID })
	if len(req.Claim) == 0 {
		if t != nil {
			t.Leave()
		}
		return turnReply{}, nil
	}
	if t == nil {
		if t = ad.turns.Enter(req.Claim.Merge(nil), req.ID); t == nil {
			return turnReply{}, fmt.Errorf("turn queue of node %d is full", ad.core.Self)
		}
	}
	t.ExpireIn(turnPoll + turnTimeout)
	poll := time.NewTimer(turnPoll)
	defer poll.Stop()
	select {
	case <-t.Granted():
		t.ExpireIn(turn.StretchLease(req.Lease, ad.core.Vitals.Stretch))
		return turnReply{Granted: true}, nil
	case <-poll.C:
		return turnReply{}, nil
	case <-ctx.Done():
		return turnReply{}, ctx.Err()
	}
}

// endShunnedTurns ends the turns that nodes took before they were shunned. Their own releases may not arrive.
func (ad *Admission) endShunnedTurns() {
	for ad.core.Shunned.Len() > 0 {
		t := ad.turns.Find(func(id turnID) bool { return ad.core.Shunned.Has(id.Node) })
		if t == nil {
			return
		}
		t.Leave()
	}
}

// checkTurn returns errTurnHeld if an update from a node touches a row for which another node has the
// turn. batch is nil if the update only reads.
func (ad *Admission) checkTurn(from base.NodeID, in base.PartitionID, reads *store.UpdateConditions, batch []byte) error {
	if ad.turns.Empty() {
		return nil
	}
	claim, err := writesOf(in, batch)
	if err != nil {
		return err
	}
	for _, r := range reads.Rows {
		claim = append(claim, turn.Row(in, r.Key, false))
	}
	if reads.Ranges {
		claim = append(claim, turn.Span{Partition: in})
	}
	if ad.turns.Held(claim, func(id turnID) bool { return id.Node == from }) {
		return errTurnHeld
	}
	return nil
}

// AdmitTransaction is the leader's check of a node that writes in an update's transaction. Until that ends, it blocks its
// rows and the readers of committed records.
func (ad *Admission) AdmitTransaction(from base.NodeID) error {
	if ad.core.Shunned.Has(from) {
		return fmt.Errorf("node %d has poor contact with node %d, and could not end its transaction in time", from, ad.core.Self)
	}
	return nil
}

// AdmitUpdate is the leader's check of a node's update before it proposes it. in is nil until the replica
// exists, and reads is nil unless the batch is an update of a table.
func (ad *Admission) AdmitUpdate(from base.NodeID, in *store.Partition, reads *store.UpdateConditions, batch []byte) error {
	if in == nil || reads == nil {
		return nil
	}
	// Apply accepts a row that was trimmed, as if the update had come first. But a lagging replica shows
	// the row even to an update that begins after DeleteRecords has returned.
	start := in.LogStart()
	if slices.ContainsFunc(reads.Rows, func(r store.RowCondition) bool { return r.Offset >= 0 && r.Offset < start }) {
		return store.ErrRowChanged
	}
	return ad.checkTurn(from, in.ID(), reads, batch)
}
