package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
	"github.com/leatlog/leat/internal/txbuf"
)

// Update runs fn in a read-write transaction and commits it atomically. A transaction can include
// records for any number of topics and partitions, table rows, the offsets of one group member, and
// the acknowledgements of jobs.
// On a standalone Log, all readers see the whole transaction at once, including Kafka clients
// without transaction support. Update blocks until the commit is durable.
//
// Transactions are serializable and use optimistic concurrency control. fn reads tables from a
// snapshot. If a row that it read has changed by commit time, nothing is stored and fn runs again,
// until ctx is done; Update then returns a [*ContentionError], which matches the context's error. fn
// must therefore be safe to run more than once.
//
// After a conflict, calls take turns for the rows in question, in order of arrival, so that a slow
// function is not overtaken by fast ones. Calls that use only Get, Put, Delete and Produce share a
// turn and a commit: each function sees the writes of those before it, and its result is returned
// only if they commit. A turn lasts 2 s plus twice the function's last run, and at most 30 s.
// Producers do not wait for turns.
//
// If fn returns an error, the transaction is rolled back and Update returns that error. A panic in
// fn is converted into an error. If a method of tx fails because ctx is done or the Log is closing,
// nothing is stored, regardless of what fn returns.
//
// A transaction is limited to 4 MiB, and to one batch of max.message.bytes per partition; a write
// beyond that returns a [*TxTooLargeError]. Update returns [ErrTopicDeleted] if a topic is deleted
// before the commit, and a [*MemberLostError] if the member has lost its partitions. After
// [ErrOutcomeUnknown], caused for example by a disk failure or by ctx ending during the commit, the
// transaction may or may not have committed. After any other error it has not.
//
// fn may call the Log's methods, but calls that bypass tx are not part of the transaction, and
// [Log.Close] returns [ErrInCallback]. Such a write to a row that fn has read is a conflict, so fn
// runs again, unless the Log is standalone and tx writes nothing. If a nested Update causes a conflict
// 10 times in a row, Update returns [ErrNestedUpdate].
//
// In a cluster, the transaction is distributed across the leaders of its partitions. Kafka
// consumers need isolation.level=read_committed, or they also read the records of aborted attempts.
// The commit becomes visible atomically within each partition, but one partition after another. fn
// may read stale or mutually inconsistent rows; Update detects this before returning and runs fn
// again, even if fn only read or returned an error. Update survives leader changes, and retries for
// up to 2 minutes while a partition has no leader or too few replicas. It returns
// [ErrNoTransactions] while any node lacks transaction support.
func (l *Log) Update(ctx context.Context, fn func(tx *Tx) error) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction
	}
	if err := l.committer.CheckCommit(ctx); err != nil {
		return err
	}
	u := updateCall{log: l, ctx: ctx, fn: fn}
	err := u.attempt(false)
	for errors.Is(err, store.ErrRowChanged) {
		if err != errRoundMissed {
			u.noteConflict()
		}
		err = u.retry()
	}
	if u.stored {
		l.metrics.updates.commits.Add(1)
	}
	return u.explain(ctx, l, err)
}

// updateCall is the state of an Update call. Its attempts return store.ErrRowChanged if another is needed.
type updateCall struct {
	log *Log
	ctx context.Context
	fn  func(tx *Tx) error
	// readOnly is set for a View, which shares runFunction and the turns.
	readOnly bool

	contention
	nesting   nestedConflicts
	expiry    expiryCheck // for the next attempt
	enclosing []*Tx       // the transactions whose functions have made this call
	ran       bool        // fn has been called
	rejected  turn.Claim  // the rows of the last attempt that may have been rejected
	// blind is the transaction of a function that read nothing. It stays valid, so fn does not run again.
	blind  *Tx
	alone  bool // the call cannot share a commit; see updateRound
	stored bool
}

// retry waits for the call's turn, and makes the next attempt.
func (u *updateCall) retry() error {
	l := u.log
	if l.calls.Draining().Err() != nil {
		return ErrClosed
	}
	if err := cmp.Or(u.nesting.err(), u.backOff(u.ctx, l)); err != nil {
		return err
	}
	if u.nestedInTurn() { // it could be waiting for its own caller
		if err := l.committer.AwaitRetry(u.ctx, u.conflicts); err != nil {
			return err
		}
		return u.attempt(true)
	}
	if !u.alone && u.conflicts < roundConflictsMax && u.run <= roundRunMax {
		return u.attemptInRound()
	}
	release, err := u.takeTurn(u.ctx, l)
	if err != nil {
		return err
	}
	defer release()
	err = u.attempt(true)
	// Commits of other nodes may have been in flight at the start of every turn so far. Most have ended by now.
	if errors.Is(err, store.ErrRowChanged) && turn.BacksOff(u.conflicts) && u.nesting.attempts == 0 && u.ctx.Err() == nil {
		u.noteConflict()
		return u.attempt(true)
	}
	return err
}

// noteConflict records that the last attempt was rejected.
func (u *updateCall) noteConflict() {
	u.log.metrics.updates.conflicts.Add(1)
	u.conflicted(u.rejected)
}

// nestedInTurn reports whether the call was made by a function that has a turn.
func (u *updateCall) nestedInTurn() bool {
	return slices.ContainsFunc(u.enclosing, func(outer *Tx) bool { return outer.do.InTurn })
}

// attempt runs the function and commits its transaction. inTurn is set after a conflict.
func (u *updateCall) attempt(inTurn bool) (err error) {
	l, ctx := u.log, u.ctx
	tx, err := u.runFunction(inTurn, u.expiry, func() (engine.Rows, error) { return l.committer.Rows(ctx, inTurn) })
	u.expiry = tx.expiry.next()
	committing := false
	defer func() {
		if errors.Is(err, store.ErrRowChanged) {
			u.rejected = tx.do.Claim()
		}
		err = cmp.Or(err, u.endReads(tx, !committing))
	}()
	if ctx.Err() != nil {
		return u.interruptedError(tx, err)
	}
	if err != nil || tx.do.Len() == 0 && len(tx.marks) == 0 && len(tx.jobs) == 0 && len(tx.acks) == 0 {
		return l.unlessChanged(ctx, tx.do, tx.failed, err)
	}
	if err := l.checkTurn(tx.do); err != nil {
		return err
	}
	batches := l.updates.Batches()
	if err := batches.Add(tx.do); err != nil {
		return public(err)
	}
	committing = true
	u.noteNested(tx)
	err = jobsCommitted(tx.jobs, batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		seen.Acks, seen.CallerRetries = appendAcks(tx.acks, tx.jobs), true
		if tx.member != nil {
			return tx.member.commitWith(ctx, list, seen, tx.marks)
		}
		_, err := l.committer.Commit(ctx, list, seen, nil)
		return l.mapError(err)
	}))
	u.stored = err == nil
	return err
}

// runFunction returns the function's transaction and its result. The caller must call endReads.
// check is zero unless view returns a snapshot that already exists, or the time is that of an earlier attempt.
func (u *updateCall) runFunction(inTurn bool, check expiryCheck, view func() (engine.Rows, error)) (*Tx, error) {
	if u.blind != nil {
		u.blind.do.InTurn = inTurn
		return u.blind, nil
	}
	if u.ran && !u.readOnly {
		u.log.metrics.updates.retries.Add(1)
	}
	tx := &Tx{log: u.log, ctx: u.ctx, do: u.log.updates.New(), readOnly: u.readOnly}
	tx.expiry.expiryCheck, tx.do.InTurn = check, inTurn
	tx.do.View = func() (engine.Rows, error) {
		tx.expiry.start(tx.log)
		return view()
	}
	start, returned := time.Now(), false
	defer func() {
		if !returned { // runtime.Goexit
			_ = tx.do.EndReads(false) // no caller is left to return an error to
		}
	}()
	owners, err := tx.runUpdate(u.fn)
	returned = true
	if u.run = time.Since(start); !tx.failed {
		u.active = start.Add(u.run)
	}
	for _, owner := range owners {
		if outer, ok := owner.(interface{ running() *Tx }); ok && !u.ran && outer.running() != nil {
			u.enclosing = append(u.enclosing, outer.running())
		}
	}
	u.ran, u.alone = true, u.alone || !tx.combinable()
	tx.do.InTurn = inTurn || u.nestedInTurn()
	u.nesting.note(tx.do)
	if err == nil && !tx.do.HasRead() {
		u.blind = tx
	}
	return tx, err
}

// endReads closes an attempt's view; see produce.Update.EndReads.
func (u *updateCall) endReads(tx *Tx, durable bool) error {
	if tx == u.blind {
		return nil
	}
	return u.log.mapError(tx.do.EndReads(durable))
}

// noteNested shows the writes of tx, which is about to commit, to the enclosing transactions.
func (u *updateCall) noteNested(tx *Tx) {
	for _, outer := range u.enclosing {
		outer.noteNested(tx.do)
	}
}

// nestedConflictsMax is how often in a row a function may conflict with an Update nested in it. One that nests
// the Update only while a row is missing succeeds at its second attempt.
const nestedConflictsMax = 10

// nestedConflicts counts the consecutive attempts that read a row which a nested Update wrote.
type nestedConflicts struct {
	attempts int
	table    string
}

// note records an attempt after its function has returned.
func (n *nestedConflicts) note(do *txbuf.Buffer) {
	if n.table = do.ConflictWithNested(); n.table == "" {
		n.attempts = 0
	} else {
		n.attempts++
	}
}

// err returns ErrNestedUpdate if another attempt is pointless.
func (n *nestedConflicts) err() error {
	if n.attempts < nestedConflictsMax {
		return nil
	}
	return fmt.Errorf("%w: table %q, %d attempts; write the row with the outer Tx", ErrNestedUpdate, n.table, n.attempts)
}

// unlessChanged validates the reads of a function that stores nothing. It returns
// store.ErrRowChanged if they were stale, which happens only in a cluster, and otherwise err, the
// function's result. failed reports whether a Tx method returned an error.
func (l *Log) unlessChanged(ctx context.Context, do *txbuf.Buffer, failed bool, err error) error {
	if failed || !do.HasRead() || ctx.Err() != nil {
		return err
	}
	do.Undo(0)
	if l.committer.LocksReads() {
		if err := l.checkTurn(do); err != nil {
			return err
		}
	}
	batches := l.updates.Batches()
	unseen := batches.Add(do)
	if unseen == nil {
		unseen = batches.Store(func(list []*engine.Append, seen engine.Seen) error {
			_, err := l.committer.Commit(ctx, list, seen, nil)
			return l.mapError(err)
		})
	}
	switch {
	case errors.Is(unseen, store.ErrRowChanged):
		return unseen
	case unseen == nil, errors.Is(unseen, ErrOutcomeUnknown): // the reads were validated; only the empty commit is in doubt
		return err
	}
	return unvalidatedError(err, unseen)
}

// unvalidatedError returns the error of a call whose reads could not be validated because of cause. The
// function's result may be due to inconsistent rows, so only its text is kept.
func unvalidatedError(result, cause error) error {
	if result == nil {
		return cause
	}
	return fmt.Errorf("%w; the function returned %q for reads that could not be validated", cause, result)
}

// interruptedError returns the error of a call whose context ended before its function returned result.
func (u *updateCall) interruptedError(tx *Tx, result error) error {
	if ended := u.ctx.Err(); u.log.committer.LocksReads() && tx.do.HasRead() && !tx.failed && !errors.Is(result, ended) {
		return unvalidatedError(result, ended)
	}
	return cmp.Or(result, u.ctx.Err())
}

// errNoFunction is returned when Update or Process is called with a nil function.
var errNoFunction = &ConfigError{Property: "fn", Value: "nil", Rule: "must be a function"}
