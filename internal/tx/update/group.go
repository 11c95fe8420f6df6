package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// The limits of a commitGroup.
const (
	groupCallsMax = 256
	// groupRunMax limits the total time that the functions took in their previous attempts.
	groupRunMax = 100 * time.Millisecond
	// groupRunTimeout is when the group commits without the functions that have not returned. It covers their
	// reads, and so is stretched while the disks are slow.
	groupRunTimeout = time.Second
	// groupConflictsMax is the number of conflicts after which a call no longer joins groups, because its
	// own rows may be what makes them fail.
	groupConflictsMax = 3
	// groupAbandonedMax is how long a group in a cluster continues with the writes of a call that has left. The
	// commit's own retries would let them overwrite another node's writes for minutes.
	groupAbandonedMax = 10 * time.Second
)

// errNotInGroup is the result of a call that must repeat its attempt for a reason other than a conflict.
var errNotInGroup = fmt.Errorf("%w: the shared commit did not include the transaction", storetype.ErrRowChanged)

// commitGroup is a set of Update calls that wait for the same rows. They share one turn: their
// functions run one after another, each on its caller's goroutine and on top of its predecessors' writes.
// The group's own goroutine then commits them all, so that no caller's context can fail another's commit,
// unless a cluster is unavailable; see groupAbandonedMax.
type commitGroup struct {
	runner *Runner
	ctx    context.Context // canceled when the last call has left, or after groupAbandonedMax
	cancel context.CancelFunc
	done   chan struct{} // closed when the group has ended and err is set
	err    error
	// settled is closed when the commit can no longer happen. That is after done if the disk hangs.
	settled chan struct{}

	mu      sync.Mutex
	seats   []seat            // fixed once the turn has begun
	run     time.Duration     // expected for all functions
	present int               // calls that have not left
	view    engine.Rows       // nil until the turn has begun
	endRead func()            // interrupts the reads of view, and starts no further function
	expiry  table.ExpiryCheck // for view
	overlay *txbuf.Overlay
	added   int   // transactions in overlay
	broken  error // from overlay.Add
	sealed  bool  // no further function may start or be added
	running bool  // a function is using overlay
	ended   bool  // the commit no longer uses overlay
}

// seat is a call's place in a group.
type seat struct {
	start    chan struct{} // closed by the group when the function may run
	finished chan struct{} // closed by the call when the next one may
}

// combinable reports whether the transaction may share a commit with others. Any method that has not
// called noteCombinable prevents that, since it may depend on offsets or on ranges of rows, or fail the commit.
func (tx *Tx) combinable() bool { return tx.exclusiveCalls == 0 && tx.buf.ReadsOnlyRows() }

// noteCombinable exempts the current method call; see combinable.
func (tx *Tx) noteCombinable() { tx.exclusiveCalls-- }

// attemptInGroup makes the call's next attempt in a group. It returns errNotInGroup if it could not.
func (u *call) attemptInGroup() error {
	r, s := u.runner, seat{make(chan struct{}), make(chan struct{})}
	var g *commitGroup
	// The call joins a group that is already waiting for its rows. If there is none with room, it starts one.
	if !r.turns.Join(u.claim, func(open *commitGroup) bool { g = open; return g != nil && g.admit(s, u.Run) }) {
		g = &commitGroup{runner: r, done: make(chan struct{}), settled: make(chan struct{}), seats: []seat{s}, run: u.Run, present: 1}
		g.ctx, g.cancel = context.WithCancel(context.Background())
		t := r.turns.Enter(u.claim, g)
		if t == nil {
			g.cancel()
			u.alone = true
			return errNotInGroup
		}
		r.Calls.Continue(func() {
			defer close(g.settled)
			r.Labels.Set(goroutine.Append)
			g.err = g.lead(t)
			close(g.done)
			// The commit was abandoned on a hung disk, and may still be stored. The callers have their error, but
			// settled stays open until the write has ended.
			if late := detach.Abandoned(g.err); late != nil {
				<-late
			}
		})
	}
	leave := sync.OnceValue(g.leave)
	defer leave()
	tx, result := g.runFunction(u, s)
	if tx == nil {
		return result
	}
	stores := tx.buf.Len() > 0
	select {
	case <-g.done:
	case <-u.ctx.Done():
		// The function has run, and its writes are part of the group's commit. They cannot be taken out, because later
		// functions may have read them. If other calls remain, the commit continues for them, and this caller cannot
		// know whether its writes will be stored.
		if last := leave(); last {
			<-g.done // the commit is canceled, and its outcome is usually known
		} else if stores {
			// These writes could overwrite those of the caller's next Update, so that call waits for the group.
			r.abandoned.add(abandonedTx{tx.buf.Written(), g.settled})
			if r.Committer.LocksReads() {
				time.AfterFunc(groupAbandonedMax, g.cancel)
			}
			return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, u.ctx.Err())
		} else {
			return u.ctx.Err()
		}
	}
	switch unknown := errors.Is(g.err, engine.ErrOutcomeUnknown); {
	case g.err == nil:
		u.stored = stores
		return result
	case errors.Is(g.err, storetype.ErrRowChanged):
		// A row that one of the functions read has changed. Nothing was stored, and each call runs its function again.
		return g.err
	case unknown && stores && u.ctx.Err() != nil:
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, u.ctx.Err())
	case u.ctx.Err() != nil && r.IsLeaderError(g.err) && !unknown:
		return engine.Interrupted(u.ctx.Err(), g.err)
	case stores && (unknown || g.added == 1 && u.ctx.Err() == nil):
		// If the writes may have been stored, another attempt could apply them twice. And if the commit had only this
		// transaction, the error is its own.
		return g.err
	}
	// The error may be about another call's records, and none of this call's were stored. The call repeats its attempt
	// alone, and gets its own result.
	u.alone = true
	return errNotInGroup
}

// admit adds a call to a group that is waiting for its turn, and reports whether it could.
func (g *commitGroup) admit(s seat, run time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.present == 0 || len(g.seats) >= groupCallsMax || g.run+run > groupRunMax {
		return false
	}
	g.seats, g.run, g.present = append(g.seats, s), g.run+run, g.present+1
	return true
}

// leave ends a call's interest in the group, and reports whether it was the last.
func (g *commitGroup) leave() (last bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.present--
	if g.present == 0 {
		g.cancel()
	}
	return g.present == 0
}

// runFunction runs a call's function when its seat is next, and adds the transaction to the group. It
// returns the transaction and the function's result, or nil and the reason why nothing was added.
func (g *commitGroup) runFunction(u *call, s seat) (added *Tx, result error) {
	defer close(s.finished)
	select {
	case <-s.start:
	case <-g.done:
		// The group has ended before this call's function could start. Without an overlay it has run no function at
		// all, for example because no turn was available, and the call does not join another group.
		u.alone = u.alone || g.overlay == nil
		return nil, errNotInGroup
	case <-u.ctx.Done():
		return nil, u.ctx.Err()
	}
	if !g.enter() {
		return nil, errNotInGroup
	}
	defer g.exit()
	// In a cluster a read may wait for a leader. The view is shared and does not have this call's context, so a
	// canceled call would stay blocked unless it ends the group's reads.
	if u.runner.Committer.LocksReads() {
		defer context.AfterFunc(u.ctx, g.endRead)()
	}
	tx, result := u.runFunction(true, g.expiry, func() (engine.Rows, error) { return g.overlay, nil })
	defer func() {
		if err := u.endReads(tx, false); err != nil && added == nil {
			result = err
		}
	}()
	if u.ctx.Err() != nil {
		return nil, u.ctx.Err()
	}
	// The function has failed, perhaps because of a row that is outdated. Its writes are discarded, but its reads join
	// the commit, and the caller gets the error only if they pass the validation.
	if result != nil {
		tx.buf.Undo(0)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	groupClosed := g.sealed || g.broken != nil
	if groupClosed || u.alone || tx.failed || !g.overlay.Fits(tx.buf) {
		u.alone = true
		return nil, errNotInGroup
	}
	u.noteNested(tx)
	u.rejected = tx.buf.Claim()
	g.added, g.broken = g.added+1, g.overlay.Add(tx.buf)
	return tx, result
}

// enter reports whether a function may still use the overlay. If so, it must call exit.
func (g *commitGroup) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sealed {
		return false
	}
	g.running = true
	return true
}

func (g *commitGroup) exit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = false
	g.closeViewLocked()
}

// closeViewLocked closes the view once neither the commit nor a late function uses it.
func (g *commitGroup) closeViewLocked() {
	if g.ended && !g.running {
		if err := g.view.Close(); err != nil {
			g.runner.Logger.Warn("closing a table snapshot failed", "err", err)
		}
	}
}

// lead waits for the group's turn, has the functions run, and commits their transactions.
func (g *commitGroup) lead(t *turn.Ticket[*commitGroup]) error {
	r := g.runner
	// The turn lasts through the commit, so that other waiting calls do not read rows that are about to change.
	// No call joins once it is granted, so g.seats needs no lock.
	release, ok := r.awaitTurn(g.ctx, t, func() (int, time.Duration) { return len(g.seats), turn.Lease(g.run) })
	if !ok {
		return errNotInGroup
	}
	defer release()
	reading, endReading := context.WithTimeout(g.ctx, r.Committer.Stretch(groupRunTimeout))
	defer endReading()
	g.expiry.Start(r.Tables)
	view, err := r.Committer.Rows(reading, true)
	if err != nil {
		return err
	}
	g.view, g.overlay, g.endRead = view, r.Buffers.Overlay(view), endReading
	// A function that has timed out may still be reading. It then closes the view itself, in exit.
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.ended = true
		g.closeViewLocked()
	}()
	// One function at a time has the overlay, so each reads its predecessors' writes. The timeout keeps a blocked
	// function from stalling the others, whose calls repeat their attempts if they have not started.
	for _, s := range g.seats {
		if reading.Err() != nil {
			break
		}
		close(s.start)
		select {
		case <-s.finished:
		case <-reading.Done():
		}
	}
	// A late function must not add its writes to batches that are being committed.
	g.mu.Lock()
	g.sealed = true
	g.mu.Unlock()
	if err := cmp.Or(g.broken, g.ctx.Err()); err != nil {
		return err
	}
	return g.overlay.Batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		// The functions may have read rows that are written but not fsynced yet. A commit would make those durable.
		// Without one, a crash could lose rows on which the callers' results depend.
		if len(list) == 0 {
			if err := view.Durable(); err != nil {
				return engine.MapError(err)
			}
		}
		seen.CallerRetries = true
		return r.store(g.ctx, list, seen)
	})
}
