package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Update runs fn until its transaction commits, fn fails, or ctx ends. The caller must have entered Options.Calls.
func (r *Runner) Update(ctx context.Context, fn func(tx *Tx) error) error {
	if err := r.Committer.CheckCommit(ctx); err != nil {
		return err
	}
	u := call{runner: r, ctx: ctx, fn: fn, earlier: r.abandoned.running()}
	err := u.attempt(false)
	for errors.Is(err, storetype.ErrRowChanged) {
		if err != errNotInGroup {
			u.noteConflict()
		}
		err = u.retry()
	}
	if u.stored {
		r.counters.Commits.Add(1)
	}
	return u.explain(ctx, r, err)
}

// call is the state of an Update call. Its attempts return storetype.ErrRowChanged if another is needed.
type call struct {
	runner *Runner
	ctx    context.Context
	fn     func(tx *Tx) error
	// readOnly is set for a View, which shares runFunction and the turns.
	readOnly bool

	Contention
	nesting   NestedConflicts
	expiry    table.ExpiryCheck // for the next attempt
	enclosing []*Tx             // the transactions whose functions have made this call
	earlier   []abandonedTx     // those from before the call that it has not waited for
	ran       bool              // fn has been called
	rejected  turn.Claim        // the rows of the last attempt that may have been rejected
	// blind is the transaction of a function that read nothing. It stays valid, so fn does not run again.
	blind  *Tx
	alone  bool // the call cannot share a commit; see commitGroup
	stored bool
}

// retry waits for the call's turn, and makes the next attempt.
func (u *call) retry() error {
	r := u.runner
	if r.Calls.Draining().Err() != nil {
		return engine.ErrClosed
	}
	if err := cmp.Or(u.nesting.Err(), u.BackOff(u.ctx, r)); err != nil {
		return err
	}
	// This Update was called by the function of another one, which has a turn. That turn ends only after this call
	// returns, so waiting for the same rows would block both. The call backs off instead.
	if u.nestedInTurn() {
		if err := r.Committer.AwaitRetry(u.ctx, u.Conflicts); err != nil {
			return err
		}
		return u.attempt(true)
	}
	// An earlier call may have left a commit that is still running, and this call may have to wait for it. A function
	// in a group cannot do that, so the call stays alone until those commits have ended.
	u.earlier = without(u.earlier, abandonedTx.ended)
	mayShare := !u.alone && len(u.earlier) == 0 && u.Conflicts < groupConflictsMax && u.Run <= groupRunMax
	if mayShare {
		return u.attemptInGroup()
	}
	release, err := u.TakeTurn(u.ctx, r)
	if err != nil {
		return err
	}
	defer release()
	err = u.attempt(true)
	// A turn does not stop the commits that other nodes already have in flight, and one of those may have spoiled each
	// turn so far. Most have ended by now, so a call that keeps conflicting tries once more within the same turn.
	if errors.Is(err, storetype.ErrRowChanged) && turn.BacksOff(u.Conflicts) && u.nesting.attempts == 0 && u.ctx.Err() == nil {
		u.noteConflict()
		return u.attempt(true)
	}
	return err
}

// noteConflict records that the last attempt was rejected.
func (u *call) noteConflict() {
	u.runner.counters.Conflicts.Add(1)
	u.Conflicted(u.rejected)
}

// nestedInTurn reports whether the call was made by a function that has a turn.
func (u *call) nestedInTurn() bool {
	return slices.ContainsFunc(u.enclosing, func(outer *Tx) bool { return outer.buf.InTurn })
}

// attempt runs the function and commits its transaction. inTurn is set after a conflict.
func (u *call) attempt(inTurn bool) (err error) {
	r, ctx := u.runner, u.ctx
	tx, err := u.runFunction(inTurn, u.expiry, func() (engine.Rows, error) { return r.Committer.Rows(ctx, inTurn) })
	u.expiry = tx.expiry.next()
	committing := false
	defer func() {
		if errors.Is(err, storetype.ErrRowChanged) {
			u.rejected = tx.buf.Claim()
		}
		err = u.afterReads(err, u.endReads(tx, !committing))
	}()
	if ctx.Err() != nil {
		return u.interruptedError(tx, err)
	}
	// The function has failed or has nothing to commit, but its result may rest on rows that have changed meanwhile.
	// UnlessChanged validates the reads, and returns a conflict in that case, so that the function runs again.
	empty := tx.buf.Len() == 0 && len(tx.marks) == 0 && len(tx.jobs) == 0 && len(tx.acks) == 0
	if err != nil || empty {
		return r.UnlessChanged(ctx, tx.buf, tx.failed, err)
	}
	// A slow transaction may have a turn for these rows. If fast ones kept committing, it would never succeed.
	if err := r.CheckTurn(tx.buf); err != nil {
		return err
	}
	committing = true
	u.noteNested(tx)
	err = settle(tx.jobs, u.commit(tx))
	u.stored = err == nil
	return err
}

// commit stores the transaction of an attempt. Others wait for one that has a turn, so that is never merged.
func (u *call) commit(tx *Tx) error {
	r, acks, began := u.runner, appendAcks(tx.acks, tx.jobs), time.Now()
	alone := func() error {
		return commit(tx.buf, acks, func(batches []*engine.Append, seen engine.Seen) error {
			seen.CallerRetries, seen.Began = true, began
			if tx.member != nil {
				return r.NoteAbandoned(batches, tx.member.CommitWith(u.ctx, batches, seen, tx.marks))
			}
			return r.store(u.ctx, batches, seen)
		})
	}
	if tx.buf.InTurn || tx.member != nil {
		return alone()
	}
	return engine.MapError(r.merger.Commit(u.ctx, tx.buf, acks, alone))
}

// runFunction returns the function's transaction and its result. The caller must call endReads.
// check is zero unless view returns a snapshot that already exists, or the time is that of an earlier attempt.
func (u *call) runFunction(inTurn bool, check table.ExpiryCheck, view func() (engine.Rows, error)) (*Tx, error) {
	for {
		tx, err := u.runOnce(inTurn, check, view)
		if !u.awaitAbandoned(tx.buf) || tx == u.blind {
			return tx, err
		}
		// The call has waited for a commit that an earlier call had abandoned. The function's reads may be from before
		// that commit, so they are discarded and it runs again.
		if err := u.endReads(tx, false); err != nil {
			tx.failed = true
			return tx, err
		}
	}
}

// runOnce is runFunction without regard to abandoned transactions.
func (u *call) runOnce(inTurn bool, check table.ExpiryCheck, view func() (engine.Rows, error)) (*Tx, error) {
	// The function has read nothing, so no other commit can have made its writes outdated. The attempt commits the same
	// writes again, without running the function.
	if u.blind != nil {
		u.blind.buf.InTurn = inTurn
		return u.blind, nil
	}
	if u.ran && !u.readOnly {
		u.runner.counters.Retries.Add(1)
	}
	tx := u.runner.NewTx(u.ctx, u.runner.Buffers.New(), nil)
	tx.readOnly, tx.expiry.ExpiryCheck, tx.buf.InTurn = u.readOnly, check, inTurn
	tx.buf.View = func() (engine.Rows, error) {
		tx.StartExpiryCheck()
		return view()
	}
	start, returned := time.Now(), false
	defer func() {
		if !returned { // runtime.Goexit
			_ = tx.buf.EndReads(false) // no caller is left to return an error to
		}
	}()
	owners, err := tx.runUpdate(u.fn)
	returned = true
	u.Run = time.Since(start)
	if !tx.failed {
		u.active = start.Add(u.Run)
	}
	// An Update can be called from the function of another transaction. The first run records those enclosing
	// transactions, because this call must not wait for their turns, and its writes can invalidate their reads.
	for _, owner := range owners {
		if outer, ok := owner.(Callout); ok && !u.ran && outer.Running() != nil {
			u.enclosing = append(u.enclosing, outer.Running())
		}
	}
	u.ran, u.alone = true, u.alone || !tx.combinable()
	tx.buf.InTurn = inTurn || u.nestedInTurn()
	u.nesting.Note(tx.buf)
	if err == nil && !tx.buf.HasRead() {
		u.blind = tx
	}
	return tx, err
}

// endReads closes an attempt's view; see txbuf.Buffer.EndReads.
func (u *call) endReads(tx *Tx, durable bool) error {
	if tx == u.blind {
		return nil
	}
	return engine.MapError(tx.buf.EndReads(durable))
}

// afterReads returns an attempt's result, given the error of endReads. The result does not hold if the context has
// ended before the rows that it rests on were durable.
func (u *call) afterReads(result, err error) error {
	if err != nil && errors.Is(err, u.ctx.Err()) && !errors.Is(result, u.ctx.Err()) {
		return unvalidatedError(result, err)
	}
	return cmp.Or(result, err)
}

// noteNested shows the writes of tx, which is about to commit, to the enclosing transactions.
func (u *call) noteNested(tx *Tx) {
	for _, outer := range u.enclosing {
		outer.noteNested(tx.buf)
	}
}

// nestedConflictsMax is how often in a row a function may conflict with an Update nested in it. One that nests
// the Update only while a row is missing succeeds at its second attempt.
const nestedConflictsMax = 10

// NestedConflicts counts the consecutive attempts that read a row which a nested Update wrote.
type NestedConflicts struct {
	attempts int
	table    string
}

// Note records an attempt after its function has returned.
func (n *NestedConflicts) Note(buf *txbuf.Buffer) {
	n.table = buf.ConflictWithNested()
	if n.table == "" {
		n.attempts = 0
	} else {
		n.attempts++
	}
}

// Err returns ErrNestedUpdate if another attempt is pointless.
func (n *NestedConflicts) Err() error {
	if n.attempts < nestedConflictsMax {
		return nil
	}
	return fmt.Errorf("%w: table %q, %d attempts; write the row with the outer Tx", ErrNestedUpdate, n.table, n.attempts)
}

// interruptedError returns the error of a call whose context ended before its function returned result.
func (u *call) interruptedError(tx *Tx, result error) error {
	if ended := u.ctx.Err(); u.runner.Committer.LocksReads() && tx.buf.HasRead() && !tx.failed && !errors.Is(result, ended) {
		return unvalidatedError(result, ended)
	}
	return cmp.Or(result, u.ctx.Err())
}
