package updates

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/tx/turn"
)

// Admission checks updates on the leaders of their partitions, and grants the nodes' turns.
type Admission struct {
	core *core.Core

	turns turn.Queue[*turnOwner] // of all nodes, for the shards that this node leads
}

// turnOwner describes a turn at its leader.
type turnOwner struct {
	turnID
	lease   time.Duration             // not stretched
	granted atomic.Pointer[time.Time] // nil until its node is notified
}

// NewAdmission returns an Admission, and registers the calls that it serves.
func NewAdmission(c *core.Core) *Admission {
	ad := &Admission{core: c}
	c.Handle(rpc.KindTurn, rpc.ToMembersOnceServing, rpc.JSONHandler(ad.serveTurn))
	return ad
}

// errTurnHeld rejects an update that would overtake another node's turn.
var errTurnHeld = fmt.Errorf("%w: another node has the turn for the row", storetype.ErrRowChanged)

// serveTurn does not confirm that this node leads: the turns of a former leader only have no effect.
func (ad *Admission) serveTurn(ctx context.Context, req turnRequest) (turnReply, error) {
	ad.endStaleTurns()
	if !ad.core.May(req.ID.Node, eligibility.TakeLocks) {
		return turnReply{}, fmt.Errorf("node %d has poor contact with node %d, and could not use a turn in time", req.ID.Node, ad.core.Self)
	}
	t := ad.turns.Find(func(o *turnOwner) bool { return o.turnID == req.ID })
	if len(req.Claim) == 0 {
		if t != nil {
			t.Leave()
		}
		return turnReply{}, nil
	}
	if t == nil {
		t = ad.turns.Enter(req.Claim.Merge(nil), &turnOwner{turnID: req.ID, lease: req.Lease})
		if t == nil {
			return turnReply{}, fmt.Errorf("turn queue of node %d is full", ad.core.Self)
		}
	}
	t.ExpireIn(turnPoll + turnTimeout)
	poll := time.NewTimer(turnPoll)
	defer poll.Stop()
	select {
	case <-t.Granted():
		now := time.Now()
		t.Owner.granted.Store(&now)
		t.ExpireIn(ad.leaseOf(t.Owner))
		return turnReply{Granted: true}, nil
	case <-poll.C:
		return turnReply{}, nil
	case <-ctx.Done():
		return turnReply{}, ctx.Err()
	}
}

// leaseOf returns how long a turn may last under the current conditions. That of a fenced node is not stretched.
func (ad *Admission) leaseOf(o *turnOwner) time.Duration {
	stretch := ad.core.Pace().Stretch
	if b := ad.core.Machine.Image().Broker(o.Node); b != nil && b.Fenced {
		return min(o.lease, turn.LeaseMax)
	}
	if timeout := stretch(updateTimeout); timeout > 4*turn.LeaseMax { // fsyncs take seconds, so a commit outlasts turn.LeaseMax
		return timeout
	}
	return turn.StretchLease(o.lease, stretch)
}

// endStaleTurns ends the turns whose releases may not arrive: those that nodes took before they were shunned, and
// those whose leases are no longer stretched.
func (ad *Admission) endStaleTurns() {
	for now := time.Now(); ; {
		t := ad.turns.Find(func(o *turnOwner) bool {
			granted := o.granted.Load()
			return !ad.core.May(o.Node, eligibility.TakeLocks) || granted != nil && now.Sub(*granted) > ad.leaseOf(o)
		})
		if t == nil {
			return
		}
		t.Leave()
	}
}

// checkTurn returns errTurnHeld if an update from a node touches a row for which another node has the
// turn. batch is nil if the update only reads.
func (ad *Admission) checkTurn(from base.NodeID, in base.PartitionID, reads *storetype.UpdateConditions, batch []byte) error {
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
	if ad.turns.Held(claim, func(o *turnOwner) bool { return o.Node == from }) {
		return errTurnHeld
	}
	return nil
}

// AdmitTransaction is the leader's check of a node that writes in an update's transaction. Until that ends, it blocks its
// rows and the readers of committed records.
func (ad *Admission) AdmitTransaction(from base.NodeID) error {
	if !ad.core.May(from, eligibility.TakeLocks) {
		return fmt.Errorf("node %d has poor contact with node %d, and could not end its transaction in time", from, ad.core.Self)
	}
	return nil
}

// AdmitUpdate is the leader's check of a node's update before it proposes it. in is nil until the replica
// exists, and reads is nil unless the batch is an update of a table.
func (ad *Admission) AdmitUpdate(from base.NodeID, in *store.Partition, reads *storetype.UpdateConditions, batch []byte) error {
	if in == nil || reads == nil {
		return nil
	}
	// Apply accepts a row that was trimmed, as if the update had come first. But a lagging replica shows
	// the row even to an update that begins after DeleteRecords has returned.
	start := in.LogStart()
	if slices.ContainsFunc(reads.Rows, func(r storetype.RowCondition) bool { return r.Offset >= 0 && r.Offset < start }) {
		return storetype.ErrRowChanged
	}
	return ad.checkTurn(from, in.ID(), reads, batch)
}
