package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
)

// Process joins a group and calls fn for each record of its topics, one after the other. What fn did
// with tx and the record's offset are one commit, as with Update: each record has its outcome once,
// whatever crashes or joins the group. Many records share a commit; fn runs for the next ones
// meanwhile, so what it does is durable a moment after it returned. If fn reads tables, that may wait until
// its call for the next record has returned.
//
// Functions that read rows of tables see those that were put for the records before. If others have changed a
// row meanwhile, the function runs again, as in Update; until then it may have seen some of what they changed
// together, and not all.
//
// Process returns when ctx ends, with its error; when the Log closes, with ErrClosed; or at the first error
// of fn, as a *ProcessError that names the record. A call of fn that fails or is interrupted has no effect, and
// its record is delivered again when the group resumes. Earlier records are committed before Process returns,
// unless a conflict would have to run them again or the member has lost its partitions. Once ctx has ended or the Log is closing, a commit
// is abandoned after 5 s, as on a node without a quorum; the error then includes the reason.
//
// Process also returns the errors of ConsumerGroup.Poll. It continues after a *MemberLostError, and
// uncommitted records are delivered again, unless fn took longer than WithMaxPollInterval.
//
// The options are those of JoinGroup, but WithAutoCommit does nothing. Topics that do not exist are
// waited for. In a callback or a hook Process returns ErrInCallback.
func (l *Log) Process(ctx context.Context, group string, topics []string, fn func(tx *Tx, r Record) error, opts ...GroupOption) error {
	if err := l.callouts.Refuse(nil); err != nil {
		return err
	}
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction // now, and not when the first record comes
	}
	if err := l.engine.Commits(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	p := &processing{log: l, fn: fn, stopping: ctx, stop: stop, ended: make(chan struct{})}
	defer close(p.ended)
	p.steps = produce.NewSteps(&l.updates, p.commit, func() { p.member.rouse() })
	for i := range p.rounds {
		do := l.updates.New()
		do.BeforeReads = p.steps.Settle
		do.View = func() (engine.Rows, error) { return l.engine.Rows(ctx, p.again) }
		p.rounds[i].do = do
	}
	p.round = &p.rounds[0]
	var err error
	if p.member, err = l.JoinGroup(ctx, group, topics, append(slices.Clone(opts), groupOption(p.configure))...); err != nil {
		return closedError(ctx, err)
	}
	return p.run(ctx)
}

// processing is a running Process.
type processing struct {
	log    *Log
	fn     func(tx *Tx, r Record) error
	member *ConsumerGroup
	steps  *produce.Steps[*ownedPartition, mark] // of records that have read no rows

	// Only the goroutine of Process flushes and closes the member, between two records. Log.Close calls stop.
	stopping context.Context // ends with the caller's context, or by stop
	stop     context.CancelCauseFunc
	ended    chan struct{} // closed when Process returns

	// Records whose function reads rows are done in rounds. While one is stored the next one runs, and
	// sees what that has put.
	*round
	storing *round // or nil
	// rounds are used in turn. There are three, since what is stored depends on the one before.
	rounds [3]round
	turn   int

	again  bool  // what was read before has changed
	ranges bool  // fn reads ranges, which shows no round that is being stored: one waits for the other
	err    error // of a flush inside a poll
}

// round is what is stored by one commit. It has seen all tables at one moment, but for what the round before
// has put.
type round struct {
	do    *produce.Update // of the record that fn is called for, and of those before it that are held
	held  []heldRecord
	since time.Time     // when the first one came
	done  chan struct{} // closed when it is stored, or err says why not
	err   error
}

type heldRecord struct {
	Record
	of *ownedPartition
	mark
}

// When a round is stored: with so many bytes, or after this time, if none is being stored.
const (
	roundBytes = 512 << 10
	roundTime  = 5 * time.Millisecond
)

// run calls fn until something ends it.
func (p *processing) run(ctx context.Context) (err error) {
	defer func() { err = p.end(ctx, err) }()
	defer p.log.callouts.Enter(p)()
	for r, err := range p.member.Records(ctx) {
		if err == errFlushFailed {
			return p.err
		}
		if errors.Is(err, ErrMaxPollInterval) { // or the record would come again, and so on forever
			return fmt.Errorf("the function given to Process took too long: %w", err)
		}
		if errors.Is(err, ErrMemberLost) {
			p.steps.Forget()
			if p.storing != nil {
				<-p.storing.done // if it is not stored, its records come again
				p.storing = nil
			}
			if err := p.drop(nil); err != nil {
				return err
			}
			continue
		}
		if err == nil {
			err = p.step(ctx, r)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// configure is the last option of the member.
func (p *processing) configure(c *groupConfig) {
	told := c.onRevoked
	c.autoCommit = 0
	c.consumer.beforeWait = p.beforeWait
	c.closeWithLog = p.closeWithLog
	c.onRevoked = func(ctx context.Context, tps []TopicPartition) {
		_ = p.steps.Settle() // the next step tells the error, or end
		p.err = cmp.Or(p.err, p.flush(ctx))
		if told != nil {
			told(ctx, tps)
		}
	}
}

// errFlushFailed ends a poll of Process; processing.err has the cause. The member must not see the cause: it
// would take ErrTopicDeleted for that of a topic that it reads, and continue past the uncommitted records.
var errFlushFailed = errors.New("leat: flush failed")

// beforeWait commits the held records when there are no others to process.
func (p *processing) beforeWait(ctx context.Context) error {
	if p.err = cmp.Or(p.err, p.flush(ctx), p.unlessLost(p.steps.Err())); p.err != nil {
		return errFlushFailed
	}
	return nil
}

// closeWithLog stops Process. On a node it gives Process time to commit and leave its group while the node
// still takes part in the cluster. The wait is bounded because fn may be blocked in a call that only the rest
// of Log.Close ends.
func (p *processing) closeWithLog() error {
	p.stop(errLogClosing)
	timer := time.NewTimer(min(p.log.engine.Patience(), groupCallTimeout))
	defer timer.Stop()
	select {
	case <-p.ended:
	case <-timer.C:
	}
	return nil // Process returns its own errors
}

// step calls fn for a record, and has what it did stored soon: by steps, or if it has read rows with its round.
func (p *processing) step(ctx context.Context, r Record) error {
	o, m, err := p.member.markOf(&r)
	if err == nil {
		err = cmp.Or(p.err, p.steps.Err())
	}
	if err != nil {
		return p.unlessLost(err)
	}
	before := p.do.Len()
	failed, err := p.call(ctx, r)
	others := len(p.held) > 0 || p.storing != nil
	if others && (failed || err != nil || !p.do.Fits()) {
		// It may be for what is held: that takes room, and may have to be done again with other rows.
		p.ranges = p.ranges || p.do.WantsRange()
		p.do.Undo(before)
		if err := p.flush(ctx); err != nil {
			return err
		}
		return p.single(ctx, heldRecord{r, o, m})
	}
	if err == nil && (others || p.do.HasRead()) {
		return p.hold(ctx, heldRecord{r, o, m})
	}
	if err != nil {
		if err = p.log.unlessChanged(ctx, p.do, failed, err); errors.Is(err, store.ErrRowChanged) {
			if err := p.drop(nil); err != nil {
				return err
			}
			return p.single(ctx, heldRecord{r, o, m})
		}
		return p.drop(p.unlessStepsLost(err))
	}
	return p.drop(p.unlessLost(public(p.steps.Add(p.do, o, m))))
}

// call calls fn, and reports whether its Tx has returned an error to it.
func (p *processing) call(ctx context.Context, r Record) (failed bool, err error) {
	tx := &Tx{log: p.log, ctx: ctx, do: p.do, member: p.member}
	before, returned := p.do.Len(), false
	defer func() {
		if !returned { // runtime.Goexit, after which end still commits the held records
			p.do.Undo(before)
		}
	}()
	err = tx.run("Process", func() error { return p.fn(tx, r) })
	returned = true
	switch commitErr := p.steps.Err(); {
	case err == nil:
	case commitErr != nil && errors.Is(err, commitErr): // which tx.Get has returned
		err = commitErr
	case tx.interrupted != nil && errors.Is(err, tx.interrupted):
		err = tx.interrupted
	default:
		err = newProcessError(&r, err)
	}
	return tx.failed, err
}

// update returns the update that the running function adds to.
func (p *processing) update() *produce.Update { return p.do }

// hold adds a record to the round, and has that stored if it is time.
func (p *processing) hold(ctx context.Context, h heldRecord) error {
	now := p.log.cfg.Clock.Now()
	if p.held = append(p.held, h); len(p.held) == 1 {
		p.since = now
	}
	switch {
	case p.member.pending.Load():
		return p.flush(ctx)
	case p.do.Bytes() >= roundBytes || now.Sub(p.since) >= roundTime && p.storing.stored():
		return p.launch(ctx)
	}
	return nil
}

// stored reports whether a round is over. r may be nil.
func (r *round) stored() bool {
	if r == nil {
		return true
	}
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// launch has the round stored once the one before is, and begins the next one.
func (p *processing) launch(ctx context.Context) error {
	if err := p.land(ctx); err != nil || len(p.held) == 0 {
		return err
	}
	r := p.round
	r.done = make(chan struct{})
	p.storing = r
	go func() {
		defer close(r.done)
		p.log.labels.Set(goroutine.Append)
		r.err = p.store(r)
	}()
	p.turn = (p.turn + 1) % len(p.rounds)
	p.round = &p.rounds[p.turn]
	p.reset()
	if p.ranges {
		return p.land(ctx)
	}
	p.do.Behind = r.do
	return nil
}

// land returns when the round that is being stored is. If rows have changed that it has read, fn is called
// again for its records, and for those that are held.
func (p *processing) land(ctx context.Context) error {
	r := p.storing
	if r == nil {
		return nil
	}
	<-r.done
	p.storing = nil
	if r.err == nil {
		return nil
	}
	held := slices.Concat(r.held, p.held)
	if err := p.drop(nil); err != nil {
		return err
	}
	if !errors.Is(r.err, store.ErrRowChanged) && !errors.Is(r.err, ErrNotAssigned) {
		return p.unlessLost(r.err)
	}
	return p.redo(ctx, held)
}

// flush stores all that is held.
func (p *processing) flush(ctx context.Context) error {
	if err := p.launch(ctx); err != nil {
		return err
	}
	if err := p.land(ctx); err != nil {
		return err
	}
	return p.drop(nil)
}

// redo calls fn again for records, and stores what it does: by one commit, or if rows have changed again by one
// for each half.
func (p *processing) redo(ctx context.Context, held []heldRecord) error {
	switch len(held) {
	case 0:
		return nil
	case 1:
		return p.single(ctx, held[0])
	}
	if err := p.log.engine.Yield(ctx, 1); err != nil {
		return err
	}
	defer func() { p.again = false }()
	for _, h := range held {
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			continue
		}
		p.again = true
		before := p.do.Len()
		if failed, err := p.call(ctx, h.Record); !failed && err == nil && p.do.Fits() {
			p.held = append(p.held, h)
			continue
		}
		p.do.Undo(before)
		if err := p.storeAgain(ctx); err != nil {
			return err
		}
		if err := p.single(ctx, h); err != nil {
			return err
		}
	}
	return p.storeAgain(ctx)
}

// storeAgain stores what redo has done.
func (p *processing) storeAgain(ctx context.Context) error {
	if len(p.held) == 0 {
		return p.drop(nil)
	}
	held := slices.Clone(p.held)
	err := p.drop(p.store(p.round))
	if !errors.Is(err, store.ErrRowChanged) && !errors.Is(err, ErrNotAssigned) {
		return p.unlessLost(err)
	}
	half := len(held) / 2
	if err := p.redo(ctx, held[:half]); err != nil {
		return err
	}
	return p.redo(ctx, held[half:])
}

// single calls fn for a record until what it has read has not changed when it is stored. It leaves out a
// record whose partition the member has given up: somebody else gets it.
func (p *processing) single(ctx context.Context, h heldRecord) error {
	defer func() { p.again = false }()
	var nesting nestedConflicts
	for tries := 1; ; tries++ {
		if err := p.log.engine.Yield(ctx, tries); err != nil {
			return err
		}
		if err := nesting.err(); err != nil {
			return newProcessError(&h.Record, err)
		}
		p.again = true
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			return nil
		}
		failed, err := p.call(ctx, h.Record)
		nesting.note(p.do)
		if err != nil {
			if err = p.log.unlessChanged(ctx, p.do, failed, err); !errors.Is(err, store.ErrRowChanged) {
				return p.drop(p.unlessStepsLost(err))
			}
			if err := p.drop(nil); err != nil {
				return err
			}
			continue
		}
		p.held = append(p.held, h)
		if err := p.drop(p.store(p.round)); !errors.Is(err, store.ErrRowChanged) {
			return p.unlessLost(err)
		}
	}
}

// store stores a round, or nothing of it.
func (p *processing) store(r *round) error {
	marks := make(map[*ownedPartition]mark)
	for i := range r.held {
		marks[r.held[i].of] = r.held[i].mark
	}
	batches := p.log.updates.Batches()
	err := public(batches.Add(r.do))
	if err == nil {
		err = batches.Store(func(list []*engine.Append, seen engine.Seen) error { return p.commitWithGrace(list, seen, marks) })
	}
	return cmp.Or(err, p.log.mapError(r.do.EndReads(err != nil)))
}

// drop forgets what is held, and what fn has done since. It returns err, if there is one, when what that may
// come from is durable.
func (p *processing) drop(err error) error {
	err = cmp.Or(err, p.log.mapError(p.do.EndReads(err != nil)))
	p.reset()
	return err
}

// reset makes the round an empty one.
func (p *processing) reset() {
	p.do.Reset()
	clear(p.held)
	p.held = p.held[:0]
}

// unlessLost returns an error that ends Process: none if the member has lost its partitions, which it is
// about to be told. What it hands out until then is left out, and comes again.
func (p *processing) unlessLost(err error) error {
	if err == nil {
		return nil
	}
	if lost := p.member.lostError(); errors.Is(lost, ErrMemberLost) {
		return nil
	} else if lost != nil {
		return lost
	}
	return err
}

// unlessStepsLost is unlessLost for an error of call. Only the failed commit of earlier steps is passed over,
// never an error of fn.
func (p *processing) unlessStepsLost(err error) error {
	if _, own := errors.AsType[*ProcessError](err); own {
		return err
	}
	return p.unlessLost(err)
}

// commit is for steps.
func (p *processing) commit(batches []*engine.Append, seen engine.Seen, marks map[*ownedPartition]mark) error {
	p.log.labels.Set(goroutine.Append)
	return p.commitWithGrace(batches, seen, marks)
}

// errCommitAbandoned is why a commit ends that a stopped Process no longer waits for.
var errCommitAbandoned = fmt.Errorf("leat: commit abandoned %v after Process was stopped", groupCallTimeout)

// commitWithGrace commits processed records, also after Process was stopped, but then for groupCallTimeout at most.
func (p *processing) commitWithGrace(batches []*engine.Append, seen engine.Seen, marks map[*ownedPartition]mark) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	grace := time.AfterFunc(math.MaxInt64, cancel)
	defer grace.Stop()
	defer context.AfterFunc(p.stopping, func() { grace.Reset(groupCallTimeout) })()
	err := p.member.commitWith(ctx, batches, seen, marks)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", errCommitAbandoned, err)
	}
	return err
}

// end leaves the group, when all steps are stored, and completes the error.
func (p *processing) end(ctx context.Context, err error) error {
	flushed := cmp.Or(p.err, p.flush(ctx))
	stored := p.steps.Close()
	abandoned := errors.Is(errors.Join(err, flushed, stored), errCommitAbandoned)
	err, flushed = closedError(ctx, err), closedError(ctx, flushed)
	for _, e := range []error{flushed, stored, p.member.close(!abandoned)} {
		if e != nil && !errors.Is(e, ErrMemberLost) && !errors.Is(err, e) {
			err = errors.Join(err, e)
		}
	}
	return err
}
