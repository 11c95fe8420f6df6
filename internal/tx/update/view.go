package update

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
)

// View runs fn in a read-only transaction until its reads are valid. The caller must have entered Options.Calls.
func (r *Runner) View(ctx context.Context, fn func(tx *Tx) error) error {
	u := &viewCall{call: call{runner: r, ctx: ctx, readOnly: true, earlier: r.abandoned.running()}}
	u.fn = func(tx *Tx) error {
		u.tx = tx
		return fn(tx)
	}
	reads := r.Committer.ReadTx(ctx, u)
	defer reads.End()
	for {
		conflict, err := u.attemptView(reads)
		if conflict && r.Calls.Draining().Err() != nil {
			return engine.ErrClosed
		}
		if conflict {
			err = cmp.Or(err, u.nesting.Err(), u.BackOff(ctx, r))
		}
		if !conflict || err != nil {
			return u.explain(ctx, r, err)
		}
	}
}

// viewCall is the state of a View call.
type viewCall struct {
	call
	tx *Tx // of the running attempt
}

var _ engine.Waiter = (*viewCall)(nil)

// TakeTurn implements engine.Waiter.
func (u *viewCall) TakeTurn() (release func(), err error) {
	if u.nestedInTurn() { // it could be waiting for its own caller
		return func() {}, nil
	}
	u.tx.buf.InTurn = true
	return u.Contention.TakeTurn(u.ctx, u.runner)
}

// AwaitRetry implements engine.Waiter.
func (u *viewCall) AwaitRetry(tries int) error {
	err := u.runner.Committer.AwaitRetry(u.ctx, tries)
	u.active = time.Now()
	return err
}

// attemptView runs the function and validates its reads.
func (u *viewCall) attemptView(reads engine.ReadTx) (conflict bool, err error) {
	tx, err := u.runFunction(false, table.ExpiryCheck{}, reads.Begin)
	defer func() { err = u.afterReads(err, u.endReads(tx, true)) }()
	if u.ctx.Err() != nil {
		return false, u.interruptedError(tx, err)
	}
	if !tx.buf.HasRead() || tx.failed && err != nil {
		return false, err
	}
	invalid := engine.MapError(reads.Validate())
	switch {
	case invalid == nil:
		return false, err
	case !errors.Is(invalid, storetype.ErrRowChanged):
		return false, unvalidatedError(err, invalid)
	}
	u.Conflicted(tx.buf.Claim())
	return true, nil
}
