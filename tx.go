package leat

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/txbuf"
)

// Tx is a transaction, passed to the function of [Log.Update], [Log.Process] or [Log.View]. After
// that function returns, its methods return [ErrTxDone].
//
// A Tx is not safe for concurrent use; concurrent calls return [ErrConcurrentTx].
type Tx struct {
	log *Log
	ctx context.Context // the call's context, for auto-creating topics
	do  *txbuf.Buffer
	// first is the index in do of the function's first record. In Process, earlier calls added the ones before it.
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
	resumed        atomic.Pointer[chan struct{}] // see suspend

	expiry txExpiry

	member *ConsumerGroup
	marks  map[*ownedPartition]mark

	jobs []*Job
	acks []engine.Acks // of dead letters, which are not jobs
}

// mark is a member's processed position in a partition.
type mark struct {
	next  Offset
	epoch LeaderEpoch // of the record before next
}

// runUpdate runs the function of an Update as a callout, since Log.Close waits for it. It returns
// the owners of the enclosing callouts.
func (tx *Tx) runUpdate(fn func(tx *Tx) error) (enclosing []any, err error) {
	enclosing, leave := tx.log.callouts.EnterNested(tx)
	defer leave()
	name := "Update"
	if tx.readOnly {
		name = "View"
	}
	return enclosing, tx.run(name, func() error { return fn(tx) })
}

// running returns the transaction of the running function.
func (tx *Tx) running() *Tx { return tx }

// noteNested records the writes of an Update that the running function has called.
func (tx *Tx) noteNested(inner *txbuf.Buffer) {
	if tx.tryLock() {
		defer tx.use.Unlock()
		tx.do.NoteNested(inner)
	}
}

// run calls fn and converts a panic into an error. name is the method that fn was passed to.
func (tx *Tx) run(name string, fn func() error) (err error) {
	tx.open, tx.first = true, tx.do.Len()
	defer func() {
		if v := recover(); v != nil {
			err = &panicError{name, v, debug.Stack()}
		}
		tx.use.Lock() // another goroutine may be in a method
		tx.open = false
		err = cmp.Or(tx.endScope(err), tx.interrupted) // the function may have ignored the error and done only part of its work
		if tx.expiry.conflict != nil && tx.interrupted == nil {
			err = tx.expiry.conflict
		}
		tx.use.Unlock()
	}()
	return fn()
}

// fail records the error of a Tx method and returns it.
func (tx *Tx) fail(err error) error {
	if err == nil {
		return nil
	}
	tx.failed, tx.failure = true, cmp.Or(tx.failure, err)
	if err = closedError(tx.ctx, err); tx.ctx.Err() != nil || errors.Is(err, ErrClosed) {
		tx.interrupted = err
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

// Produce adds records to the transaction, in order. On error it adds none of them. The caller may
// reuse the records' memory once Produce returns. The records are not visible until the transaction
// commits.
//
// Partitioning, timestamps, topic auto-creation and errors are those of a [Producer] with default
// options. Produce may also return a [*TxTooLargeError] or the error of the transaction's context.
// Return the error from the transaction function: if that function returns nil, the rest of the
// transaction commits.
func (tx *Tx) Produce(rs ...Record) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	tx.noteCombinable()
	before := tx.do.Len()
	for i := range rs {
		if err := tx.do.Add(tx.ctx, (*produce.Record)(&rs[i])); err != nil {
			tx.do.Undo(before)
			return tx.fail(public(err))
		}
	}
	return nil
}

// Mark adds the offsets of records polled from g to the transaction, so that each record is
// processed exactly once, even across crashes. Marking a record also marks all earlier records of
// its partition. Use it instead of [ConsumerGroup.Mark], and finish the Update before the next
// Poll.
//
// If an Update fails, retry it before moving on: marking a later record of the partition would skip
// the uncommitted records.
//
// Mark returns [ErrNotAssigned] or a [*MemberLostError] for a partition that the member no longer
// owns. On error it marks none of the records. A transaction holds the offsets of only one member;
// Process marks its records itself.
func (tx *Tx) Mark(g *ConsumerGroup, rs ...Record) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	switch {
	case g == nil:
		return &ConfigError{Property: "g", Value: "nil", Rule: "must be the member that returned the records"}
	case g.log != tx.log:
		return &ConfigError{Property: "g", Value: g.group, Rule: "must belong to the same Log as the transaction"}
	case tx.member != nil && tx.member != g:
		return &ConfigError{Property: "g", Value: g.group, Rule: "must be the transaction's only member, but it already has offsets of another member, in group " +
			strconv.Quote(tx.member.group) + "; Process marks its records itself"}
	}
	if err := g.lostError(); err != nil {
		return err
	}
	marks := make(map[*ownedPartition]mark, len(rs))
	for i := range rs {
		o, m, err := g.markOf(&rs[i])
		if err != nil {
			return err
		}
		if m.next > max(marks[o].next, tx.marks[o].next) {
			marks[o] = m
		}
	}
	if tx.marks == nil {
		tx.marks = marks
	}
	maps.Copy(tx.marks, marks)
	tx.member = g
	tx.scope.follow(g)
	return nil
}
