package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
)

// Update runs fn and stores all that it did with tx, or nothing: records in any number of topics and
// partitions, rows of tables, and how far a member of a group has got. Readers see all of it at once, or
// nothing, also Kafka's clients that know nothing of transactions. It returns when all is durable.
//
// What fn reads of tables is as it was at one moment. If some of it has changed when the update is stored,
// nothing is, and fn runs again, until ctx ends: so the outcome is as if updates had run one after the other,
// and fn must do nothing that cannot be done twice.
//
// An error of fn undoes what it did, and is returned; a panic in it becomes an error. An update takes
// at most 4 MiB, in one batch for each partition, which max.message.bytes bounds: else it is a
// *TxTooLargeError. If a topic is deleted before its records are stored it is ErrTopicDeleted, and if
// the member has lost its partitions a *MemberLostError. After an error that is ErrOutcomeUnknown, as
// that of a failed disk or of a ctx that ended too late, all of it may be stored, or nothing. After
// any other error nothing is.
//
// If a method of tx fails because ctx has ended or the Log is closing, nothing is stored, whatever fn returns.
//
// fn may call the Log, but what it does without tx is no part of the update, and Log.Close returns
// ErrInCallback in it. A write without tx to a row that fn has read is a conflict, and fn runs again. If an
// Update nested in fn causes that 10 times in a row, the error is ErrNestedUpdate.
//
// On a node of a cluster an update is a transaction over the nodes that lead its partitions. Kafka consumers
// need isolation.level=read_committed there, or they also read the records of aborted attempts. Readers see each
// partition's part of it at once, but the parts one after the other; and fn may read rows that are not the newest, or of
// different moments. That is found out before Update returns, also if fn has only read or returns an error: fn runs
// again then. Update goes on while leaders change, and
// tries for 2 minutes at most if partitions have none or too few replicas. It returns ErrNoTransactions as long
// as there is a node that knows no transactions.
func (l *Log) Update(ctx context.Context, fn func(tx *Tx) error) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction
	}
	if err := l.engine.Commits(ctx); err != nil {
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
		if err := cmp.Or(nesting.err(), l.engine.Yield(ctx, tries)); err != nil {
			return err
		}
	}
}

// tryUpdate is Update, but may return store.ErrRowChanged. again says that it has.
func (l *Log) tryUpdate(ctx context.Context, fn func(tx *Tx) error, again bool, nesting *nestedConflicts) (err error) {
	tx := &Tx{log: l, ctx: ctx, do: l.updates.New()}
	tx.do.View = func() (engine.Rows, error) { return l.engine.Rows(ctx, again) }
	stored := false
	defer func() { err = cmp.Or(err, l.mapError(tx.do.EndReads(!stored))) }()
	enclosing, err := tx.runUpdate(fn)
	if ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}
	nesting.note(tx.do)
	if err != nil || tx.do.Len() == 0 && len(tx.marks) == 0 {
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
	return batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		if tx.member != nil {
			return tx.member.commitWith(ctx, list, seen, tx.marks)
		}
		_, err := l.engine.Commit(ctx, list, seen, nil)
		return l.mapError(err)
	})
}

// nestedConflictsMax is how often in a row a function may conflict with an Update nested in it. One that nests
// the Update only while a row is missing succeeds at its second attempt.
const nestedConflictsMax = 10

// nestedConflicts counts the consecutive attempts that read a row which a nested Update wrote.
type nestedConflicts struct {
	attempts int
	table    string
}

// note records an attempt, after its function has returned.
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

// unlessChanged returns what a function has returned that stores nothing, or store.ErrRowChanged if that may come
// of rows which were not as it has read them. Only a node has such. failed says that its Tx has returned an error.
func (l *Log) unlessChanged(ctx context.Context, do *produce.Update, failed bool, err error) error {
	if failed || !do.HasRead() || ctx.Err() != nil {
		return err
	}
	do.Undo(0)
	batches := l.updates.Batches()
	unseen := batches.Add(do)
	if unseen == nil {
		unseen = batches.Store(func(list []*engine.Append, seen engine.Seen) error {
			_, err := l.engine.Commit(ctx, list, seen, nil)
			return l.mapError(err)
		})
	}
	switch {
	case errors.Is(unseen, store.ErrRowChanged):
		return unseen
	case unseen == nil, errors.Is(unseen, ErrOutcomeUnknown): // of storing nothing, after all was compared
		return err
	}
	return errors.Join(err, unseen)
}

// errNoFunction is for a program that gives Update or Process nil.
var errNoFunction = &ConfigError{Property: "fn", Value: "nil", Rule: "must be a function"}

// Tx is what the function given to Update or Process does. It ends with that function: later its methods
// return ErrTxDone. One goroutine at a time may use it, others get ErrConcurrentTx.
type Tx struct {
	log *Log
	ctx context.Context // of the call: topics may have to be made
	do  *produce.Update

	use    sync.Mutex // held by a method
	open   bool       // the function runs
	failed bool       // a method has returned an error
	// interrupted is the error of a method that failed because the context ended or the Log is closing.
	interrupted error

	member *ConsumerGroup
	marks  map[*ownedPartition]mark
}

// mark is how far a member has got with a partition.
type mark struct {
	next  Offset
	epoch LeaderEpoch // of the record before next
}

// runUpdate runs the function of an Update, which Log.Close would wait for. It returns the owners of the
// functions that the Update was called in.
func (tx *Tx) runUpdate(fn func(tx *Tx) error) (enclosing []any, err error) {
	enclosing, leave := tx.log.callouts.EnterNested(tx)
	defer leave()
	return enclosing, tx.run("Update", func() error { return fn(tx) })
}

// update returns the update that the running function adds to.
func (tx *Tx) update() *produce.Update { return tx.do }

// run calls a function that was given to the method of that name.
func (tx *Tx) run(name string, fn func() error) (err error) {
	tx.open = true
	defer func() {
		if v := recover(); v != nil {
			err = &panicError{name, v, debug.Stack()}
		}
		tx.use.Lock() // another goroutine may be in a method
		tx.open = false
		err = cmp.Or(err, tx.interrupted) // the function may have ignored it, and done only a part
		tx.use.Unlock()
	}()
	return fn()
}

// fail notes that a method returns an error.
func (tx *Tx) fail(err error) error {
	if err == nil {
		return nil
	}
	tx.failed = true
	if err = closedError(tx.ctx, err); tx.ctx.Err() != nil || errors.Is(err, ErrClosed) {
		tx.interrupted = err
	}
	return err
}

// enter begins a method; tx.use.Unlock must follow if it returns nil.
func (tx *Tx) enter() error {
	if !tx.use.TryLock() {
		return ErrConcurrentTx
	}
	if !tx.open {
		tx.use.Unlock()
		return ErrTxDone
	}
	return nil
}

// Produce adds records, in this order, or after an error none of them. What they point to may be used
// again when it returns. Partitions, timestamps and topics that are made for the first record are
// those of a Producer without options, and so are the errors; besides, there is *TxTooLargeError, and
// the error of the call's ctx once that has ended. Nothing can be read before the update is stored.
//
// Return its error from the function: if that returns nil, the rest of the update is stored.
func (tx *Tx) Produce(rs ...Record) error {
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	before := tx.do.Len()
	for i := range rs {
		if err := tx.do.Add(tx.ctx, (*produce.Record)(&rs[i])); err != nil {
			tx.do.Undo(before)
			return tx.fail(public(err))
		}
	}
	return nil
}

// Mark says that the update is what came of records that g has handed out: their offsets, each with all
// before it in its partition, are committed with it. So each record has its outcome once, whatever
// crashes. Mark them here instead of with ConsumerGroup.Mark, and end the Update before the next Poll.
//
// If an Update fails, repeat it before the next one: a mark on a later record of the partition would pass
// over what was not stored.
//
// For a partition that the member does not read any more it returns ErrNotAssigned or a
// *MemberLostError. The records of one call are marked, or after an error none of them. An update has
// the offsets of one member, and in Process those are the records that it is called for.
func (tx *Tx) Mark(g *ConsumerGroup, rs ...Record) error {
	if err := tx.enter(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	switch {
	case g == nil:
		return &ConfigError{Property: "g", Value: "nil", Rule: "must be the member that has handed the records out"}
	case g.log != tx.log:
		return &ConfigError{Property: "g", Value: g.group, Rule: "must be a member of the Log that is updated"}
	case tx.member != nil && tx.member != g:
		return &ConfigError{Property: "g", Value: g.group, Rule: "must be the one member that this update has offsets of, which is another one, of group " +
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
	for o, m := range marks {
		tx.marks[o] = m
	}
	tx.member = g
	return nil
}
