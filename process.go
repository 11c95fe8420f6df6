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

// Process consumes topics as a member of group and processes each record exactly once, across
// crashes and rebalances. It calls fn sequentially for each record, and commits the writes to tx
// atomically with the record's offset, as [Log.Update] does.
//
// Commits are batched and pipelined: fn runs for later records while earlier ones commit, so its
// writes become durable shortly after it returns. If fn reads tables, the commit may wait until the
// call for the next record has returned.
//
// fn sees the rows written for earlier records. If another writer changes a row that fn read, fn
// runs again, as in Update. An attempt that is rerun may have seen only part of the other writer's
// transaction.
//
// Process blocks until ctx is done, the Log closes, or fn fails. It then returns the context's
// error, [ErrClosed], or a [*ProcessError] that identifies the record. A call of fn that fails or
// is interrupted has no effect, and its record is redelivered when the group resumes. Earlier
// records are committed before Process returns, unless a conflict would require rerunning them or
// the member has lost its partitions. Once ctx is done or the Log is closing, a commit is abandoned
// after 5 s, for example on a node without a quorum; the error then includes the reason.
//
// Process also returns the errors of [ConsumerGroup.Poll]. After a [*MemberLostError] it continues
// and uncommitted records are redelivered, unless fn exceeded [WithMaxPollInterval]. From a
// callback or hook, Process returns [ErrInCallback].
//
// Process waits for a coordinator failover. It returns [ErrGroupNotAvailable] after six consecutive
// heartbeats have timed out, which takes about 30 s by default. A commit in progress delays that
// error, because it continues to wait for a quorum.
//
// The options are those of [Log.JoinGroup], except that [WithAutoCommit] has no effect. Process
// waits for topics that do not exist yet.
func (l *Log) Process(ctx context.Context, group string, topics []string, fn func(tx *Tx, r Record) error, opts ...GroupOption) error {
	if err := l.callouts.CheckWait(nil); err != nil {
		return err
	}
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction // fail now, not at the first record
	}
	if err := l.committer.CheckCommit(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	p := &processing{log: l, fn: fn, stopping: ctx, stop: stop, ended: make(chan struct{})}
	defer close(p.ended)
	p.steps = produce.NewSteps(&l.updates, p.commit, func() { p.member.triggerReconcile() })
	for i := range p.rounds {
		do := l.updates.New()
		do.BeforeReads = p.steps.Settle
		do.View = func() (engine.Rows, error) { return l.committer.Rows(ctx, p.again) }
		p.rounds[i].do = do
	}
	p.round = &p.rounds[0]
	var err error
	if p.member, err = l.JoinGroup(ctx, group, topics, append(slices.Clone(opts), groupOption(p.configure))...); err != nil {
		return closedError(ctx, err)
	}
	return p.run(ctx)
}

// processing is the state of a Process call.
type processing struct {
	log    *Log
	fn     func(tx *Tx, r Record) error
	member *ConsumerGroup
	steps  *produce.Steps[*ownedPartition, mark] // commits records that read no rows

	// Only the goroutine of Process flushes and closes the member, between two records. Log.Close calls stop.
	stopping context.Context // canceled with the caller's context or by stop
	stop     context.CancelCauseFunc
	ended    chan struct{} // closed when Process returns

	// Records that read rows are processed in rounds. While one round commits, the next runs and
	// sees its writes.
	*round
	storing *round // the round being committed, or nil
	// rounds is a ring. It has three entries because the committing round depends on its
	// predecessor.
	rounds [3]round
	turn   int

	again  bool  // this attempt follows a conflict
	ranges bool  // fn reads ranges, which cannot see a committing round, so rounds do not overlap
	err    error // from a flush inside a poll
}

// round is a group of records that commit together. It reads one snapshot of all tables, overlaid
// with the previous round's writes.
type round struct {
	do    *produce.Update // covers the current record and the held ones
	held  []heldRecord
	since time.Time     // when the first record was added
	done  chan struct{} // closed when the commit has finished and err is set
	err   error
}

type heldRecord struct {
	Record
	of *ownedPartition
	mark
	// jobs are those that fn has acknowledged. Such a record ends its round, so that a later Tx.Ack of the
	// same job fails.
	jobs []*Job
}

// A round is committed when it reaches roundBytes, or after roundTime if no other round is
// committing.
const (
	roundBytes = 512 << 10
	roundTime  = 5 * time.Millisecond
)

// run is the processing loop.
func (p *processing) run(ctx context.Context) (err error) {
	defer func() { err = p.end(ctx, err) }()
	defer p.log.callouts.Enter(p)()
	for r, err := range p.member.Records(ctx) {
		if err == errFlushFailed {
			return p.err
		}
		if errors.Is(err, ErrMaxPollInterval) { // continuing would redeliver the record forever
			return fmt.Errorf("Process function took too long: %w", err)
		}
		if errors.Is(err, ErrMemberLost) {
			p.steps.Forget()
			if p.storing != nil {
				<-p.storing.done // if the commit fails, its records are redelivered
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

// configure is applied as the member's last option.
func (p *processing) configure(c *groupConfig) {
	onRevoked := c.onRevoked
	c.autoCommit = 0
	c.toleratedTimeouts = 5 // an error ends Process, and a failover must not
	c.consumer.beforeWait = p.beforeWait
	c.closeWithLog = p.closeWithLog
	c.onRevoked = func(ctx context.Context, tps []TopicPartition) {
		_ = p.steps.Settle() // the next step, or end, returns the error
		p.err = cmp.Or(p.err, p.flush(ctx))
		if onRevoked != nil {
			onRevoked(ctx, tps)
		}
	}
}

// errFlushFailed ends a poll of Process; processing.err has the cause. The member must not see the
// cause: it would attribute an ErrTopicDeleted to a topic that it reads, and continue past the
// uncommitted records.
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
	timer := time.NewTimer(min(p.log.engine.CloseTimeout(), groupCallTimeout))
	defer timer.Stop()
	select {
	case <-p.ended:
	case <-timer.C:
	}
	return nil // Process returns its own errors
}

// step calls fn for a record and queues the result for commit: in the current round if fn read
// rows, otherwise in p.steps.
func (p *processing) step(ctx context.Context, r Record) error {
	o, m, err := p.member.markOf(&r)
	if err == nil {
		err = cmp.Or(p.err, p.steps.Err())
	}
	if err != nil {
		return p.unlessLost(err)
	}
	before := p.do.Len()
	h := heldRecord{Record: r, of: o, mark: m}
	failed, err := p.call(ctx, &h)
	others := len(p.held) > 0 || p.storing != nil
	if others && (failed || err != nil || !p.do.Fits()) {
		// The held records may be the cause: they count toward the size limit, and may need a rerun
		// with different rows.
		p.ranges = p.ranges || p.do.WantsRange()
		p.do.Undo(before)
		if err := p.flush(ctx); err != nil {
			return err
		}
		return p.single(ctx, h)
	}
	if err == nil && len(h.jobs) > 0 {
		err = p.steps.Settle() // they commit first, as before a read
	}
	if err == nil && (others || p.do.HasRead() || len(h.jobs) > 0) {
		return p.hold(ctx, h)
	}
	if err != nil {
		if err = p.log.unlessChanged(ctx, p.do, failed, err); errors.Is(err, store.ErrRowChanged) {
			if err := p.drop(nil); err != nil {
				return err
			}
			return p.single(ctx, h)
		}
		return p.drop(p.unlessStepsLost(err))
	}
	return p.drop(p.unlessLost(public(p.steps.Add(p.do, o, m))))
}

// call runs fn for a record, and sets its jobs. failed reports whether a Tx method returned an error.
func (p *processing) call(ctx context.Context, h *heldRecord) (failed bool, err error) {
	tx := &Tx{log: p.log, ctx: ctx, do: p.do, member: p.member}
	before, returned := p.do.Len(), false
	defer func() {
		if !returned { // runtime.Goexit, after which end still commits the held records
			p.do.Undo(before)
		}
	}()
	err = tx.run("Process", func() error { return p.fn(tx, h.Record) })
	returned, h.jobs = true, tx.jobs
	switch commitErr := p.steps.Err(); {
	case err == nil:
	case commitErr != nil && errors.Is(err, commitErr): // returned by tx.Get
		err = commitErr
	case tx.interrupted != nil && errors.Is(err, tx.interrupted):
		err = tx.interrupted
	default:
		err = newProcessError(&h.Record, err)
	}
	return tx.failed, err
}

// update returns the update that the running function adds to.
func (p *processing) update() *produce.Update { return p.do }

// hold adds a record to the current round, and starts the round's commit if it is due.
func (p *processing) hold(ctx context.Context, h heldRecord) error {
	now := p.log.cfg.Clock.Now()
	if p.held = append(p.held, h); len(p.held) == 1 {
		p.since = now
	}
	switch {
	case p.member.pending.Load() || len(h.jobs) > 0:
		return p.flush(ctx)
	case p.do.Bytes() >= roundBytes || now.Sub(p.since) >= roundTime && p.storing.stored():
		return p.startCommit(ctx)
	}
	return nil
}

// stored reports whether the round's commit has finished. r may be nil.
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

// startCommit waits for the previous round, starts committing the current one, and begins the next.
func (p *processing) startCommit(ctx context.Context) error {
	if err := p.awaitCommit(ctx); err != nil || len(p.held) == 0 {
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
		return p.awaitCommit(ctx)
	}
	p.do.Behind = r.do
	return nil
}

// awaitCommit waits for the committing round. On a conflict, it reruns fn for that round's records
// and for the held ones.
func (p *processing) awaitCommit(ctx context.Context) error {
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
	if !needsRedo(r.err) {
		return p.unlessLost(r.err)
	}
	return p.redo(ctx, held)
}

// needsRedo reports whether some records of a round that has failed may commit without the others.
func needsRedo(err error) bool {
	return errors.Is(err, store.ErrRowChanged) || errors.Is(err, ErrNotAssigned) || errors.Is(err, ErrLockLost)
}

// flush commits all held records.
func (p *processing) flush(ctx context.Context) error {
	if err := p.startCommit(ctx); err != nil {
		return err
	}
	if err := p.awaitCommit(ctx); err != nil {
		return err
	}
	return p.drop(nil)
}

// redo reruns fn for the records and commits them together. On another conflict, it retries each
// half separately.
func (p *processing) redo(ctx context.Context, held []heldRecord) error {
	switch len(held) {
	case 0:
		return nil
	case 1:
		return p.single(ctx, held[0])
	}
	if err := p.log.committer.AwaitRetry(ctx, 1); err != nil {
		return err
	}
	defer func() { p.again = false }()
	for _, h := range held {
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			continue
		}
		p.again = true
		before := p.do.Len()
		if failed, err := p.call(ctx, &h); !failed && err == nil && len(h.jobs) == 0 && p.do.Fits() {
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

// storeAgain commits the records that redo has rerun.
func (p *processing) storeAgain(ctx context.Context) error {
	if len(p.held) == 0 {
		return p.drop(nil)
	}
	held := slices.Clone(p.held)
	err := p.drop(p.store(p.round))
	if !needsRedo(err) {
		return p.unlessLost(err)
	}
	half := len(held) / 2
	if err := p.redo(ctx, held[:half]); err != nil {
		return err
	}
	return p.redo(ctx, held[half:])
}

// single runs fn for one record until it commits without a conflict. It skips a record whose
// partition the member no longer owns; the new owner will process it.
func (p *processing) single(ctx context.Context, h heldRecord) error {
	defer func() { p.again = false }()
	var nesting nestedConflicts
	for tries := 1; ; tries++ {
		if err := p.log.committer.AwaitRetry(ctx, tries); err != nil {
			return err
		}
		if err := nesting.err(); err != nil {
			return newProcessError(&h.Record, err)
		}
		p.again = true
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			return nil
		}
		failed, err := p.call(ctx, &h)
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

// store commits a round atomically.
func (p *processing) store(r *round) error {
	marks := make(map[*ownedPartition]mark)
	var jobs []*Job
	for i := range r.held {
		marks[r.held[i].of], jobs = r.held[i].mark, append(jobs, r.held[i].jobs...)
	}
	batches := p.log.updates.Batches()
	err := public(batches.Add(r.do))
	if err == nil {
		err = jobsCommitted(jobs, batches.Store(func(list []*engine.Append, seen engine.Seen) error {
			seen.Acks = appendAcks(nil, jobs)
			return p.commitWithGrace(list, seen, marks)
		}))
	}
	return cmp.Or(err, p.log.mapError(r.do.EndReads(err != nil)))
}

// drop discards the held records and any later writes. If err is not nil, drop returns it only once
// the rows that may have caused it are durable.
func (p *processing) drop(err error) error {
	err = cmp.Or(err, p.log.mapError(p.do.EndReads(err != nil)))
	p.reset()
	return err
}

// reset empties the current round.
func (p *processing) reset() {
	p.do.Reset()
	clear(p.held)
	p.held = p.held[:0]
}

// unlessLost returns the error that should end Process. It returns nil if the member has lost its
// partitions, which a poll will report shortly. Records polled until then are skipped and
// redelivered.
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

// unlessStepsLost is unlessLost for an error from call. It suppresses only the failed commit of
// earlier steps, never an error of fn.
func (p *processing) unlessStepsLost(err error) error {
	if _, own := errors.AsType[*ProcessError](err); own {
		return err
	}
	return p.unlessLost(err)
}

// commit is the commit function of p.steps.
func (p *processing) commit(batches []*engine.Append, seen engine.Seen, marks map[*ownedPartition]mark) error {
	p.log.labels.Set(goroutine.Append)
	return p.commitWithGrace(batches, seen, marks)
}

// errCommitAbandoned is returned when a stopped Process gives up waiting for a commit.
var errCommitAbandoned = fmt.Errorf("leat: commit abandoned %v after Process was stopped", groupCallTimeout)

// commitWithGrace commits processed records. Once Process is stopped, it waits for at most
// groupCallTimeout.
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

// end commits the remaining records, leaves the group, and joins any errors with err.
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
