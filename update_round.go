package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
	"github.com/leatlog/leat/internal/txbuf"
)

// The limits of an updateRound.
const (
	roundCallsMax = 256
	// roundRunMax limits the total time that the functions took in their previous attempts.
	roundRunMax = 100 * time.Millisecond
	// roundRunTimeout is when the round commits without the functions that have not returned.
	roundRunTimeout = time.Second
	// roundConflictsMax is the number of conflicts after which a call no longer joins rounds, because its
	// own rows may be what makes them fail.
	roundConflictsMax = 3
)

// errRoundMissed is the result of a call that must repeat its attempt for a reason other than a conflict.
var errRoundMissed = fmt.Errorf("%w: the shared commit did not include the transaction", store.ErrRowChanged)

// updateRound is a group commit of Update calls that wait for the same rows. They share one turn: their
// functions run one after another, each on its caller's goroutine and on top of its predecessors' writes.
// The round's own goroutine then commits them all, so that no caller's context can fail another's commit.
type updateRound struct {
	log    *Log
	ctx    context.Context // canceled when the last call has left
	cancel context.CancelFunc
	done   chan struct{} // closed when the round has ended and err is set
	err    error

	mu      sync.Mutex
	seats   []seat        // fixed once the turn has begun
	run     time.Duration // expected for all functions
	present int           // calls that have not left
	view    engine.Rows   // nil until the turn has begun
	expiry  expiryCheck   // for view
	overlay *txbuf.Overlay
	added   int   // transactions in overlay
	broken  error // from overlay.Add
	sealed  bool  // no further function may start or be added
	running bool  // a function is using overlay
	ended   bool  // the commit no longer uses overlay
}

// seat is a call's place in a round.
type seat struct {
	start    chan struct{} // closed by the round when the function may run
	finished chan struct{} // closed by the call when the next one may
}

// combinable reports whether the transaction may share a commit with others. Any method that has not
// called noteCombinable prevents that, since it may depend on offsets or on ranges of rows, or fail the commit.
func (tx *Tx) combinable() bool { return tx.exclusiveCalls == 0 && tx.do.ReadsOnlyRows() }

// noteCombinable exempts the current method call; see combinable.
func (tx *Tx) noteCombinable() { tx.exclusiveCalls-- }

// attemptInRound makes the call's next attempt in a round. It returns errRoundMissed if it could not.
func (u *updateCall) attemptInRound() error {
	l, s := u.log, seat{make(chan struct{}), make(chan struct{})}
	var r *updateRound
	if !l.turns.Join(u.claim, func(open *updateRound) bool { r = open; return r != nil && r.admit(s, u.run) }) {
		r = &updateRound{log: l, done: make(chan struct{}), seats: []seat{s}, run: u.run, present: 1}
		r.ctx, r.cancel = context.WithCancel(context.Background())
		t := l.turns.Enter(u.claim, r)
		if t == nil {
			r.cancel()
			u.alone = true
			return errRoundMissed
		}
		l.calls.Continue(func() {
			defer close(r.done)
			l.labels.Set(goroutine.Append)
			r.err = r.lead(t)
		})
	}
	leave := sync.OnceValue(r.leave)
	defer leave()
	tx, result := r.runFunction(u, s)
	if tx == nil {
		return result
	}
	stores := tx.do.Len() > 0
	select {
	case <-r.done:
	case <-u.ctx.Done():
		if last := leave(); last {
			<-r.done // the commit is canceled, and its outcome is usually known
		} else if stores {
			return fmt.Errorf("%w: %w", ErrOutcomeUnknown, u.ctx.Err())
		} else {
			return u.ctx.Err()
		}
	}
	switch unknown := errors.Is(r.err, ErrOutcomeUnknown); {
	case r.err == nil:
		u.stored = stores
		return result
	case errors.Is(r.err, store.ErrRowChanged):
		return r.err
	case unknown && stores && u.ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, u.ctx.Err())
	case u.ctx.Err() != nil && errors.As(r.err, new(*LeaderError)) && !unknown:
		return errors.Join(u.ctx.Err(), r.err)
	case stores && (unknown || r.added == 1 && u.ctx.Err() == nil):
		return r.err
	}
	u.alone = true // the error may be about another call's records
	return errRoundMissed
}

// admit adds a call to a round that is waiting for its turn, and reports whether it could.
func (r *updateRound) admit(s seat, run time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.present == 0 || len(r.seats) >= roundCallsMax || r.run+run > roundRunMax {
		return false
	}
	r.seats, r.run, r.present = append(r.seats, s), r.run+run, r.present+1
	return true
}

// leave ends a call's interest in the round, and reports whether it was the last.
func (r *updateRound) leave() (last bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.present--; r.present == 0 {
		r.cancel()
	}
	return r.present == 0
}

// runFunction runs a call's function when its seat is next, and adds the transaction to the round. It
// returns the transaction and the function's result, or nil and the reason why nothing was added.
func (r *updateRound) runFunction(u *updateCall, s seat) (added *Tx, result error) {
	defer close(s.finished)
	select {
	case <-s.start:
	case <-r.done:
		u.alone = u.alone || r.overlay == nil // no turn was available
		return nil, errRoundMissed
	case <-u.ctx.Done():
		return nil, u.ctx.Err()
	}
	if !r.enter() {
		return nil, errRoundMissed
	}
	defer r.exit()
	tx, result := u.runFunction(true, r.expiry, func() (engine.Rows, error) { return r.overlay, nil })
	defer func() {
		if err := u.endReads(tx, false); err != nil && added == nil {
			result = err
		}
	}()
	if u.ctx.Err() != nil {
		return nil, u.ctx.Err()
	}
	if result != nil {
		tx.do.Undo(0) // the result holds only if the reads do
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sealed || r.broken != nil || u.alone || tx.failed || !r.overlay.Fits(tx.do) {
		u.alone = true
		return nil, errRoundMissed
	}
	u.noteNested(tx)
	u.rejected = tx.do.Claim()
	r.added, r.broken = r.added+1, r.overlay.Add(tx.do)
	return tx, result
}

// enter reports whether a function may still use the overlay. If so, it must call exit.
func (r *updateRound) enter() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sealed {
		return false
	}
	r.running = true
	return true
}

func (r *updateRound) exit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = false
	r.closeViewLocked()
}

// closeViewLocked closes the view once neither the commit nor a late function uses it.
func (r *updateRound) closeViewLocked() {
	if r.ended && !r.running {
		if err := r.view.Close(); err != nil {
			r.log.cfg.Logger.Warn("closing a table snapshot failed", "err", err)
		}
	}
}

// lead waits for the round's turn, has the functions run, and commits their transactions.
func (r *updateRound) lead(t *turn.Ticket[*updateRound]) error {
	l := r.log
	release, ok := l.awaitTurn(r.ctx, t, func() (int, time.Duration) { return len(r.seats), r.run })
	if !ok {
		return errRoundMissed
	}
	defer release()
	reading, endReading := context.WithTimeout(r.ctx, roundRunTimeout)
	defer endReading()
	r.expiry.start(l)
	view, err := l.committer.Rows(reading, true)
	if err != nil {
		return err
	}
	r.view, r.overlay = view, l.updates.Overlay(view)
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ended = true
		r.closeViewLocked()
	}()
	for _, s := range r.seats {
		if reading.Err() != nil {
			break
		}
		close(s.start)
		select {
		case <-s.finished:
		case <-reading.Done():
		}
	}
	r.mu.Lock()
	r.sealed = true
	r.mu.Unlock()
	if err := cmp.Or(public(r.broken), r.ctx.Err()); err != nil {
		return err
	}
	return r.overlay.Batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		if len(list) == 0 { // no commit makes the rows durable that the results depend on
			if err := view.Durable(); err != nil {
				return l.mapError(err)
			}
		}
		seen.CallerRetries = true
		_, err := l.committer.Commit(r.ctx, list, seen, nil)
		return l.mapError(err)
	})
}
