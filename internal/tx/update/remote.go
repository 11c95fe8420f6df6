package update

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/tx/turn"
)

// TakeTurn queues a transaction of a dialed Log with those of this Log. It is engine.Committer.TakeTurn for that Log.
func (r *Runner) TakeTurn(ctx context.Context, q turn.Request) (release func(), ok bool) {
	t := r.turns.Enter(q.Claim, nil)
	if t == nil {
		return nil, false
	}
	return r.awaitTurn(ctx, t, func() (int, time.Duration) {
		return min(max(q.Calls, 1), groupCallsMax), min(max(q.Lease, turn.Lease(0)), turn.LeaseMax)
	})
}

// CheckClaim is CheckTurn for a transaction of a dialed Log. It calls claim only if there are turns.
func (r *Runner) CheckClaim(claim func() turn.Claim) error {
	if !r.turns.Empty() && r.turns.Claimed(claim()) {
		return errTurnHeld
	}
	return nil
}
