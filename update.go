package leat

import (
	"context"

	"github.com/leatlog/leat/internal/tx/update"
)

// Update runs fn in a read-write transaction, commits it atomically, and blocks until the commit is
// durable. A transaction can include records for any topics, table rows, the offsets of one group
// member, and the acknowledgements of jobs. Its size is limited; see [TxTooLargeError].
//
// Transactions are serializable. If a row that fn has read changes before the commit, nothing is stored
// and fn runs again. So fn must be safe to run more than once. Calls that bypass tx are not part of
// the transaction. If ctx ends after such conflicts, Update returns a [*ContentionError].
//
// If fn returns an error or panics, Update stores nothing and returns the error. A failed call on tx
// fails the transaction too, even if fn ignores its error. After an error that
// matches [ErrOutcomeUnknown], the transaction may have committed. After any other error it has not.
//
// In a cluster, fn may see stale or inconsistent rows in a run whose result is then discarded. The commit
// becomes visible in one partition after another.
//
// The [transactions reference] describes contention, nested calls, the cost of a commit, and node failures.
//
// [transactions reference]: https://github.com/leatlog/leat/blob/main/docs/reference/transactions.md
func (l *Log) Update(ctx context.Context, fn func(tx *Tx) error) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	if fn == nil {
		return errNoFunction
	}
	return public(in.updates.Update(ctx, func(tx *update.Tx) error { return fn(publicTx(tx)) }))
}

// UpdateWithMetadata is like [Log.Update], and also returns where the transaction's records were
// stored: one entry for each record of [Tx.Produce], [Tx.Put] and [Tx.Delete], in the order of the
// calls. A Delete has a further entry for each copy of its row that an earlier version stored in
// another partition. The result is nil after an error.
func (l *Log) UpdateWithMetadata(ctx context.Context, fn func(tx *Tx) error) ([]RecordMetadata, error) {
	if fn == nil {
		return nil, l.Update(ctx, nil)
	}
	var last *Tx // the attempt that committed
	err := l.Update(ctx, func(tx *Tx) error {
		last = tx
		return fn(tx)
	})
	if err != nil {
		return nil, err
	}
	var stored []RecordMetadata
	for at := range txOf(last).Positions() {
		stored = append(stored, RecordMetadata(at))
	}
	return stored, nil
}

// View runs fn in a read-only transaction and returns its error. Methods of tx that write return
// [ErrReadOnlyTx]. A panic in fn is converted into an error.
//
// View is strictly serializable on any node: all reads see the durable state at one point during the call.
// That state includes every transaction whose commit had returned before the call, or of which a committed
// read or a consumer had seen any part. A View with one [Tx.Get] is therefore a linearizable read.
//
// On a standalone Log, fn runs once, on a snapshot, and waits for no other transaction.
//
// In a cluster, fn runs again if a row that it read has changed. So fn may see inconsistent rows in a run
// whose result is discarded, and must reset what it collects at the start of each run. An open Kafka
// transaction that wrote one of the rows delays View. If ctx ends after a conflict, View returns a
// [*ContentionError]. Without a quorum it returns a [*LeaderError].
//
// The [transactions reference] describes rows that keep changing.
//
// [transactions reference]: https://github.com/leatlog/leat/blob/main/docs/reference/transactions.md#consistent-reads
func (l *Log) View(ctx context.Context, fn func(tx *Tx) error) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	if fn == nil {
		return errNoFunction
	}
	return public(in.updates.View(ctx, func(tx *update.Tx) error { return fn(publicTx(tx)) }))
}

// errNoFunction is returned when Update or Process is called with a nil function.
var errNoFunction = &ConfigError{Property: "fn", Value: "nil", Rule: "must be a function"}

// ErrReadOnlyTx is returned by the methods of a [Tx] that write, mark or acknowledge, and by
// [Tx.ExpectPartition], inside [Log.View].
var ErrReadOnlyTx = update.ErrReadOnlyTx

// ContentionError is returned by [Log.Update] or [Log.View] when its context ends after conflicts: other transactions
// kept changing or locking the rows that it uses, or were ahead of it in the queue for those rows.
type ContentionError struct {
	// Tables are the tables whose rows the rejected attempts read or wrote, and the topics of
	// their expected offsets, sorted by name.
	Tables []string
	// Attempts is the number of rejected attempts.
	Attempts int
	// Err matches the context's error. It also matches [ErrOutcomeUnknown] if the context ended during
	// the last commit.
	Err error
}

func (e *ContentionError) Error() string { return (*update.ContentionError)(e).Error() }

// Unwrap returns Err.
func (e *ContentionError) Unwrap() error { return e.Err }

// TransactionMetrics describes the transactions of [Log.Update] or of [Log.Process] on this Log.
type TransactionMetrics struct {
	// Commits counts the calls of Update that stored something. For Process it counts commits, each of
	// which covers one record or more.
	Commits int64
	// Conflicts counts the attempts to commit that were rejected because another transaction had changed
	// or locked a row, or had the turn for it.
	Conflicts int64
	// Retries counts the calls of transaction functions that repeat a discarded call. It omits the records
	// that Process delivers again after a failure.
	Retries int64
}
