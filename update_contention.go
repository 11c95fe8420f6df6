package leat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
	"github.com/leatlog/leat/internal/txbuf"
)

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

func (e *ContentionError) Error() string {
	tables, attempts := make([]string, len(e.Tables)), "1 attempt"
	for i, name := range e.Tables {
		tables[i] = "table " + strconv.Quote(name)
	}
	if e.Attempts != 1 {
		attempts = strconv.Itoa(e.Attempts) + " attempts"
	}
	return fmt.Sprintf("leat: %s conflicted on rows that other transactions changed or locked (%s): %v", attempts, strings.Join(tables, ", "), e.Err)
}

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

type transactionCounters struct{ commits, conflicts, retries atomic.Int64 }

func (c *transactionCounters) read() TransactionMetrics {
	return TransactionMetrics{Commits: c.commits.Load(), Conflicts: c.conflicts.Load(), Retries: c.retries.Load()}
}

// errTurnHeld rejects an attempt that would overtake the turn of another transaction of this Log.
var errTurnHeld = fmt.Errorf("%w: another transaction has the turn for the row", store.ErrRowChanged)

// checkTurn returns errTurnHeld if do must queue up instead of committing. Waiting turns count too: otherwise
// readers would keep passing a writer that waits behind other readers, and hold locks when its turn begins.
func (l *Log) checkTurn(do *txbuf.Buffer) error {
	if !l.turns.Empty() && !do.InTurn && l.turns.Claimed(do.Claim()) {
		return errTurnHeld
	}
	return nil
}

// contention is what a transaction has learned from its rejected attempts.
type contention struct {
	claim     turn.Claim    // the rows of all those attempts
	conflicts int           // their number
	run       time.Duration // how long the function last ran
	// active is the last time at which the transaction was known not to be waiting for a leader.
	active time.Time
}

// conflicted records a rejected attempt that used the rows of claim.
func (c *contention) conflicted(claim turn.Claim) {
	c.claim, c.active = c.claim.Merge(claim), time.Now()
	c.conflicts++
}

// backOff pauses before the next turn if turns have not helped.
func (c *contention) backOff(ctx context.Context, l *Log) error {
	if turn.BacksOff(c.conflicts) {
		return l.committer.AwaitRetry(ctx, c.conflicts)
	}
	return ctx.Err()
}

// takeTurn blocks until the transaction may make its next attempt, which then must call release. If no
// turn is available, it backs off instead.
func (c *contention) takeTurn(ctx context.Context, l *Log) (release func(), err error) {
	defer func() { c.active = time.Now() }()
	if t := l.turns.Enter(c.claim, nil); t != nil {
		if release, ok := l.awaitTurn(ctx, t, func() (int, time.Duration) { return 1, c.run }); ok {
			return release, nil
		}
	}
	if l.calls.Draining().Err() != nil {
		return nil, ErrClosed
	}
	return func() {}, l.committer.AwaitRetry(ctx, c.conflicts)
}

// awaitTurn waits for a ticket's turn on this Log, and then for the turn among the nodes. load returns the
// ticket's calls and their expected total run time. Unless ok is true, the ticket has left the queue.
func (l *Log) awaitTurn(ctx context.Context, t *turn.Ticket[*updateRound], load func() (calls int, run time.Duration)) (release func(), ok bool) {
	select {
	case <-t.Granted():
		calls, run := load()
		lease := turn.Lease(run)
		if releaseNode, ok := l.committer.TakeTurn(ctx, turn.Request{Claim: t.Claim(), Lease: lease, Calls: calls}); ok {
			t.ExpireIn(lease)
			return func() { releaseNode(); t.Leave() }, true
		}
	case <-ctx.Done():
	case <-l.calls.Draining().Done():
	}
	t.Leave()
	return nil, false
}

// leaderSilenceMin is how long a request must have been pending when its context ends for the leader to
// be at fault. A context that ends sooner has only interrupted an ordinary request.
const leaderSilenceMin = time.Second

// explain returns a *ContentionError in place of err if ctx has ended a transaction that conflicts had
// delayed.
func (c *contention) explain(ctx context.Context, l *Log, err error) error {
	if c.conflicts == 0 || ctx.Err() == nil {
		return err
	}
	if _, leader := errors.AsType[*LeaderError](err); leader && !errors.Is(err, ErrOutcomeUnknown) {
		if time.Since(c.active) >= leaderSilenceMin {
			return err
		}
		err = ctx.Err()
	}
	if !errors.Is(err, ctx.Err()) {
		return err
	}
	return &ContentionError{Tables: l.tablesOf(c.claim), Attempts: c.conflicts, Err: err}
}

// tablesOf returns the sorted names of the tables in a claim.
func (l *Log) tablesOf(claim turn.Claim) (names []string) {
	for _, t := range l.catalog.All() {
		if slices.ContainsFunc(t.Partitions(), func(p *catalog.Partition) bool {
			return slices.ContainsFunc(claim, func(s turn.Span) bool { return s.Partition == p.At.ID() })
		}) {
			names = append(names, t.Name)
		}
	}
	return names
}
