package update

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Tx is one run of a transaction function. The root package documents the methods that the function calls.
type Tx struct {
	runner *Runner
	handle any             // see Options.Allocate
	ctx    context.Context // the call's context, for auto-creating topics
	buf    *txbuf.Buffer
	// first is the index in buf of the function's first record. In Process, earlier calls added the ones before it.
	first int
	// readOnly is set in View.
	readOnly bool

	use    sync.Mutex // held during a method call
	open   bool       // the function is running
	used   bool       // a method has been called
	failed bool       // a method has returned an error
	// interrupted is the error of Ack, or of a method that failed because the context ended or the Log is closing.
	interrupted error
	// exclusiveCalls counts the method calls that need a commit of their own; see combinable.
	exclusiveCalls int
	failure        error // the first error that fail has recorded
	scope          txScope
	resumed        atomic.Pointer[chan struct{}] // see Suspend
	rejected       atomic.Pointer[error]         // see FailCall
	guards         rowGuards

	expiry   txExpiry
	expected struct { // see Expect
		key       []byte
		following iter.Seq[[]byte]
	}

	member *member.Member
	marks  map[*member.Partition]member.Mark

	jobs []Job
	acks []engine.Acks // of dead letters, which are not jobs
}

// NewTx returns a transaction that adds to buf, which may hold earlier transactions. The caller calls Run, and then
// commits buf together with the offsets of m.
func (r *Runner) NewTx(ctx context.Context, buf *txbuf.Buffer, m *member.Member) *Tx {
	tx, handle := r.Allocate()
	tx.runner, tx.handle, tx.ctx, tx.buf = r, handle, ctx, buf
	tx.member, tx.scope.member = m, m
	return tx
}

// Handle returns the value that the program knows the transaction by.
func (tx *Tx) Handle() any { return tx.handle }

// BelongsTo reports whether r runs the transaction.
func (tx *Tx) BelongsTo(r *Runner) bool { return tx.runner == r }

// State is what the function of a Tx has done so far.
type State struct {
	Used    bool  // it has called a method
	Failed  bool  // a method has returned an error
	Failure error // the first such error
	// Interrupted is the error with which Run fails whatever the function returns, or nil.
	Interrupted error
	Jobs        []Job // those that it has acknowledged
}

// State returns the transaction's state. No method of tx may be in progress.
func (tx *Tx) State() State {
	return State{tx.used, tx.failed, tx.failure, tx.interrupted, tx.jobs}
}

// Open reports whether the function is running. It must be called on the function's goroutine.
func (tx *Tx) Open() bool { return tx.open }

// Rollback discards the records that the function has added to the buffer.
func (tx *Tx) Rollback() { tx.buf.Undo(tx.first) }

// BufferReset tells a suspended transaction that has not been used that its buffer is now empty.
func (tx *Tx) BufferReset() { tx.first = 0 }

// runUpdate runs the function of an Update as a callout, since Log.Close waits for it. It returns
// the owners of the enclosing callouts.
func (tx *Tx) runUpdate(fn func(tx *Tx) error) (enclosing []any, err error) {
	enclosing, leave := tx.runner.Callouts.EnterNested(tx)
	defer leave()
	name := "Update"
	if tx.readOnly {
		name = "View"
	}
	return enclosing, tx.Run(name, func() error { return fn(tx) })
}

// A Callout is an owner in Options.Callouts that runs transaction functions. A nested Update finds the
// transactions that enclose it through this interface.
type Callout interface {
	// Running returns the transaction of the running function, or nil.
	Running() *Tx
}

// Running implements Callout.
func (tx *Tx) Running() *Tx { return tx }

// noteNested records the writes of an Update that the running function has called.
func (tx *Tx) noteNested(inner *txbuf.Buffer) {
	if tx.tryLock() {
		defer tx.use.Unlock()
		tx.buf.NoteNested(inner)
	}
}

// Run calls fn and converts a panic into an error. name is the method that fn was passed to.
func (tx *Tx) Run(name string, fn func() error) (err error) {
	tx.open, tx.first = true, tx.buf.Len()
	defer func() {
		if v := recover(); v != nil {
			err = &goroutine.PanicError{Callback: name, Value: v, Stack: debug.Stack()}
		}
		tx.use.Lock() // another goroutine may be in a method
		tx.open = false
		err = cmp.Or(tx.endScope(err), tx.interrupted) // the function may have ignored the error and done only part of its work
		if rejected := tx.rejected.Load(); rejected != nil {
			err = cmp.Or(err, *rejected)
		}
		if tx.expiry.conflict != nil && tx.interrupted == nil {
			err = tx.expiry.conflict
		}
		tx.use.Unlock()
	}()
	return fn()
}

// fail records the error of a Tx method, and returns it.
func (tx *Tx) fail(err error) error {
	if err == nil {
		return nil
	}
	tx.failed, tx.failure = true, cmp.Or(tx.failure, err)
	if err = calls.ClosedError(tx.ctx, err); tx.ctx.Err() != nil || errors.Is(err, engine.ErrClosed) {
		tx.interrupted = err
	}
	return err
}

// FailCall returns the result of a call that the function has made. After an error, Run fails even if the function returns
// nil. It is safe for concurrent use.
func (tx *Tx) FailCall(err error) error {
	if err != nil {
		tx.rejected.CompareAndSwap(nil, new(err))
	}
	return err
}

// enter starts a method call. If it returns nil, the caller must unlock tx.use.
func (tx *Tx) enter() error {
	if !tx.tryLock() {
		return ErrConcurrentTx
	}
	if !tx.open {
		tx.use.Unlock()
		return ErrTxDone
	}
	tx.exclusiveCalls++
	tx.used = true
	return nil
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

// Suspend waits for a running method of tx, and makes later ones block until resume is called. It may be
// called once. Neither side waits on tx.use, because that would stop the time in a synctest bubble.
func (tx *Tx) Suspend() (resume func()) {
	resumed := make(chan struct{})
	tx.resumed.Store(&resumed)
	for !tx.use.TryLock() {
		time.Sleep(time.Millisecond)
	}
	return func() {
		tx.use.Unlock()
		close(resumed)
	}
}

// tryLock locks tx.use, unless another method holds it.
func (tx *Tx) tryLock() bool {
	locked := tx.use.TryLock()
	resumed := tx.resumed.Load()
	if resumed == nil {
		return locked
	}
	if locked {
		tx.use.Unlock()
	}
	<-*resumed
	return tx.use.TryLock()
}
