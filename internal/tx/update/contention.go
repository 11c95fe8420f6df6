package update

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// errTurnHeld rejects an attempt that would overtake the turn of another transaction of this Log.
var errTurnHeld = fmt.Errorf("%w: another transaction has the turn for the row", storetype.ErrRowChanged)

// CheckTurn returns errTurnHeld if buf must queue up instead of committing. Waiting turns count too: otherwise
// readers would keep passing a writer that waits behind other readers, and hold locks when its turn begins.
func (r *Runner) CheckTurn(buf *txbuf.Buffer) error {
	if !r.turns.Empty() && !buf.InTurn && r.turns.Claimed(buf.Claim()) {
		return errTurnHeld
	}
	return nil
}

// Contention is what a transaction has learned from its rejected attempts.
type Contention struct {
	claim     turn.Claim    // the rows of all those attempts
	Conflicts int           // their number
	Run       time.Duration // how long the function last ran
	// active is the last time at which the transaction was known not to be waiting for a leader.
	active time.Time
}

// Conflicted records a rejected attempt that used the rows of claim.
func (c *Contention) Conflicted(claim turn.Claim) {
	c.claim, c.active = c.claim.Merge(claim), time.Now()
	c.Conflicts++
}

// BackOff pauses before the next turn if turns have not helped.
func (c *Contention) BackOff(ctx context.Context, r *Runner) error {
	if turn.BacksOff(c.Conflicts) {
		return r.Committer.AwaitRetry(ctx, c.Conflicts)
	}
	return ctx.Err()
}

// TakeTurn blocks until the transaction may make its next attempt, which then must call release. If no
// turn is available, it backs off instead.
func (c *Contention) TakeTurn(ctx context.Context, r *Runner) (release func(), err error) {
	defer func() { c.active = time.Now() }()
	if t := r.turns.Enter(c.claim, nil); t != nil {
		if release, ok := r.awaitTurn(ctx, t, func() (int, time.Duration) { return 1, turn.Lease(c.Run) }); ok {
			return release, nil
		}
	}
	if r.Calls.Draining().Err() != nil {
		return nil, engine.ErrClosed
	}
	return func() {}, r.Committer.AwaitRetry(ctx, c.Conflicts)
}

// awaitTurn waits for a ticket's turn on this Log, and then for the turn among the nodes. load returns the
// ticket's calls and their lease. Unless ok is true, the ticket has left the queue.
func (r *Runner) awaitTurn(ctx context.Context, t *turn.Ticket[*commitGroup], load func() (calls int, lease time.Duration)) (release func(), ok bool) {
	select {
	case <-t.Granted():
		calls, lease := load()
		if releaseNode, ok := r.Committer.TakeTurn(ctx, turn.Request{Claim: t.Claim(), Lease: lease, Calls: calls}); ok {
			t.ExpireIn(turn.StretchLease(lease, r.Committer.Stretch))
			return func() { releaseNode(); t.Leave() }, true
		}
	case <-ctx.Done():
	case <-r.Calls.Draining().Done():
	}
	t.Leave()
	return nil, false
}

// leaderSilenceMin is how long a request must have been pending when its context ends for the leader to
// be at fault. A context that ends sooner has only interrupted an ordinary request.
const leaderSilenceMin = time.Second

// explain returns a *ContentionError in place of err if ctx has ended a transaction that conflicts had
// delayed.
func (c *Contention) explain(ctx context.Context, r *Runner, err error) error {
	if errors.Is(err, engine.ErrClosed) && context.Cause(ctx) == engine.ErrClosed && r.Calls.Draining().Err() == nil { // the context of a job
		err = fmt.Errorf("the job's worker is closed, and its shutdown timeout has ended the transaction: %w", err)
	}
	if c.Conflicts == 0 || ctx.Err() == nil {
		return err
	}
	if r.IsLeaderError(err) && !errors.Is(err, engine.ErrOutcomeUnknown) {
		if time.Since(c.active) >= leaderSilenceMin {
			return err
		}
		err = ctx.Err()
	}
	if !errors.Is(err, ctx.Err()) {
		return err
	}
	return &ContentionError{Tables: r.tablesOf(c.claim), Attempts: c.Conflicts, Err: err}
}

// tablesOf returns the sorted names of the tables in a claim.
func (r *Runner) tablesOf(claim turn.Claim) (names []string) {
	for _, t := range r.Catalog.All() {
		if slices.ContainsFunc(t.Partitions(), func(p *catalog.Partition) bool {
			return slices.ContainsFunc(claim, func(s turn.Span) bool { return s.Partition == p.At.ID() })
		}) {
			names = append(names, t.Name)
		}
	}
	return names
}
