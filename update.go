package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
)

// Update runs fn in a read-write transaction and commits it atomically. A transaction can include
// records for any number of topics and partitions, table rows, the offsets of one group member, and
// the acknowledgements of jobs.
// On a standalone Log, all readers see the whole transaction at once, including Kafka clients
// without transaction support. Update blocks until the commit is durable.
//
// Transactions are serializable and use optimistic concurrency control. fn reads tables from a
// snapshot. If a row that it read has changed by commit time, nothing is stored and fn runs again,
// until ctx is done. fn must therefore be safe to run more than once.
//
// If fn returns an error, the transaction is rolled back and Update returns that error. A panic in
// fn is converted into an error. If a method of tx fails because ctx is done or the Log is closing,
// nothing is stored, regardless of what fn returns.
//
// A transaction is limited to 4 MiB, and to one batch of max.message.bytes per partition; beyond
// that, Update returns a [*TxTooLargeError]. It returns [ErrTopicDeleted] if a topic is deleted
// before the commit, and a [*MemberLostError] if the member has lost its partitions. After
// [ErrOutcomeUnknown], caused for example by a disk failure or by ctx ending during the commit, the
// transaction may or may not have committed. After any other error it has not.
//
// fn may call the Log's methods, but calls that bypass tx are not part of the transaction, and
// [Log.Close] returns [ErrInCallback]. Such a write to a row that fn has read is a conflict, so fn
// runs again. If a nested Update causes a conflict 10 times in a row, Update returns
// [ErrNestedUpdate].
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
	var nesting nestedConflicts
	for tries := 0; ; {
		err := l.tryUpdate(ctx, fn, tries > 0, &nesting)
		if !errors.Is(err, store.ErrRowChanged) {
			return err
		}
		if l.draining.Err() != nil {
			return ErrClosed
		}
		tries++
		if err := cmp.Or(nesting.err(), l.committer.AwaitRetry(ctx, tries)); err != nil {
			return err
		}
	}
}

// tryUpdate makes one attempt of Update and returns store.ErrRowChanged on a conflict. again is set
// if the previous attempt conflicted.
func (l *Log) tryUpdate(ctx context.Context, fn func(tx *Tx) error, again bool, nesting *nestedConflicts) (err error) {
	tx := &Tx{log: l, ctx: ctx, do: l.updates.New()}
	tx.do.View = func() (engine.Rows, error) { return l.committer.Rows(ctx, again) }
	stored := false
	defer func() { err = cmp.Or(err, l.mapError(tx.do.EndReads(!stored))) }()
	enclosing, err := tx.runUpdate(fn)
	if ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}
	nesting.note(tx.do)
	if err != nil || tx.do.Len() == 0 && len(tx.marks) == 0 && len(tx.jobs) == 0 && len(tx.acks) == 0 {
		return l.unlessChanged(ctx, tx.do, tx.failed, err)
	}
	batches := l.updates.Batches()
	if err := batches.Add(tx.do); err != nil {
		return public(err)
	}
	stored = true
	for _, owner := range enclosing {
		if outer, ok := owner.(interface{ update() *produce.Update }); ok {
			outer.update().NoteNested(tx.do)
		}
	}
	return jobsCommitted(tx.jobs, batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		seen.Acks = appendAcks(tx.acks, tx.jobs)
		if tx.member != nil {
			return tx.member.commitWith(ctx, list, seen, tx.marks)
		}
		_, err := l.committer.Commit(ctx, list, seen, nil)
		return l.mapError(err)
	}))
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
func (n *nestedConflicts) note(do *produce.Update) {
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
func (l *Log) unlessChanged(ctx context.Context, do *produce.Update, failed bool, err error) error {
	if failed || !do.HasRead() || ctx.Err() != nil {
		return err
	}
	do.Undo(0)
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
	return errors.Join(err, unseen)
}

// errNoFunction is returned when Update or Process is called with a nil function.
var errNoFunction = &ConfigError{Property: "fn", Value: "nil", Rule: "must be a function"}
