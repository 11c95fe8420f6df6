package leat

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// ErrReadOnlyTx is returned by the methods of a [Tx] that write, mark or acknowledge, and by
// [Tx.ExpectPartition], inside [Log.View].
var ErrReadOnlyTx = errors.New("leat: transaction is read-only; use Log.Update to write")

// View runs fn in a read-only transaction and returns its error. Methods of tx that write return
// [ErrReadOnlyTx]. A panic in fn is converted into an error.
//
// View is strictly serializable across tables and partitions, on any node: all reads see the state at
// one point in time during the call. That state is durable. It includes every transaction whose commit
// has returned, or of which a committed read or a consumer has seen any part, before the call. A View
// with one [Tx.Get] is therefore a linearizable read; compare [Table.Get].
//
// On a standalone Log, fn runs once, on a snapshot, and waits for no other transaction.
//
// In a cluster, View stores nothing and locks no rows. It reads current replicas, and then confirms that
// no row that fn read, including the absent rows of a scanned range, has changed or has a write in an
// open transaction. Otherwise fn runs again. So fn may see inconsistent rows in a run whose result is
// discarded, and must reset what it collects at the start of each run.
//
// If the rows keep changing, View takes a turn as [Log.Update] does, which pauses the Updates of those
// rows for a few round trips or, on a node without their replicas, while fn runs. A View of a single row
// needs no turn, and runs fn at most twice. Producers take no turns, so a steady stream of their records
// can starve a View of several rows; [Table.Scan] never retries. An open Kafka transaction that has
// written one of the rows delays View until it ends. If ctx ends after a conflict, View returns a
// [*ContentionError]. Without a quorum it returns a [*LeaderError], as Table.Get does.
//
// During a rolling upgrade, a node without a current replica may have to ask a leader that does not
// support View. The error then matches [errors.ErrUnsupported].
func (l *Log) View(ctx context.Context, fn func(tx *Tx) error) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction
	}
	u := &viewCall{updateCall: updateCall{log: l, ctx: ctx, readOnly: true}}
	u.fn = func(tx *Tx) error {
		u.tx = tx
		return fn(tx)
	}
	reads := l.committer.ReadTx(ctx, u)
	for {
		conflict, err := u.attemptView(reads)
		if conflict && l.calls.Draining().Err() != nil {
			return ErrClosed
		}
		if conflict {
			err = cmp.Or(err, u.nesting.err(), u.backOff(ctx, l))
		}
		if !conflict || err != nil {
			return u.explain(ctx, l, err)
		}
	}
}

// viewCall is the state of a View call.
type viewCall struct {
	updateCall
	tx *Tx // of the running attempt
}

var _ engine.Waiter = (*viewCall)(nil)

// TakeTurn implements engine.Waiter.
func (u *viewCall) TakeTurn() (release func(), err error) {
	if u.nestedInTurn() { // it could be waiting for its own caller
		return func() {}, nil
	}
	u.tx.do.InTurn = true
	return u.takeTurn(u.ctx, u.log)
}

// AwaitRetry implements engine.Waiter.
func (u *viewCall) AwaitRetry(tries int) error {
	err := u.log.committer.AwaitRetry(u.ctx, tries)
	u.active = time.Now()
	return err
}

// attemptView runs the function and validates its reads.
func (u *viewCall) attemptView(reads engine.ReadTx) (conflict bool, err error) {
	tx, err := u.runFunction(false, expiryCheck{}, reads.Begin)
	defer func() { err = cmp.Or(err, u.endReads(tx, true)) }()
	if u.ctx.Err() != nil {
		return false, u.interruptedError(tx, err)
	}
	if !tx.do.HasRead() || tx.failed && err != nil {
		return false, err
	}
	invalid := u.log.mapError(reads.Validate())
	switch {
	case invalid == nil:
		return false, err
	case !errors.Is(invalid, store.ErrRowChanged):
		return false, unvalidatedError(err, invalid)
	}
	u.conflicted(tx.do.Claim())
	return true, nil
}

// enterWrite is enter for a method that adds to the commit.
func (tx *Tx) enterWrite() error {
	err := tx.enter()
	if err == nil && tx.readOnly {
		tx.use.Unlock()
		return ErrReadOnlyTx
	}
	return err
}
