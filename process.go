package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/calls"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/member"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/txbuf"
	"github.com/leatlog/leat/internal/update"
)

// Process consumes topics as a member of group, and processes each record exactly once, despite crashes
// and rebalances. It calls fn for one record at a time, and commits the writes to tx atomically with the
// record's offset. As in [Log.Update], fn may run more than once for a record, and effects outside tx are
// not part of the transaction.
//
// Process commits many records together, and continues with the next records during a commit. So fn sees
// the rows written for earlier records, but its own writes become durable only shortly after it returns.
//
// Process blocks until ctx is done, the Log closes, or fn fails. It then returns the context's error,
// [ErrClosed], or a [*ProcessError] that identifies the record. A call of fn that fails or is interrupted
// has no effect, and its record is delivered again when the group resumes. Process also returns the errors
// of [ConsumerGroup.Poll], but continues after a coordinator failover or the loss of its partitions,
// unless fn has exceeded [WithMaxPollInterval].
//
// The options are those of [Log.JoinGroup], except that [WithAutoCommit] has no effect. With [WithRetry]
// or [WithDeadLetters], Process continues after fn fails. It waits for topics that do not exist yet.
//
// The [transactions reference] describes when commits start, when fn runs again, and how Process ends.
//
// [transactions reference]: https://github.com/leatlog/leat/blob/main/docs/reference/transactions.md#process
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
	p := &processing{log: l, fn: fn, stopping: ctx, stop: stop, ended: make(chan struct{}),
		failing: make(map[TopicPartition]*failingRecord), abandoned: make(map[base.TopicPartition]*member.Partition)}
	defer close(p.ended)
	p.steps = txbuf.NewSteps(l.updates.Buffers, p.commit, func() { p.member.do.TriggerReconcile() })
	for i := range p.rounds {
		do := l.updates.Buffers.New()
		do.BeforeReads = p.steps.Settle
		do.View = func() (engine.Rows, error) {
			p.tx.StartExpiryCheck()
			return l.committer.Rows(ctx, p.again)
		}
		p.rounds[i].do = do
	}
	p.round, p.overdue = &p.rounds[0], newOverdue(p.commitOverdue)
	var err error
	if p.member, err = l.JoinGroup(ctx, group, topics, append(slices.Clone(opts), groupOption(p.configure))...); err != nil {
		return calls.ClosedError(ctx, err)
	}
	return p.run(ctx)
}

// processing is the state of a Process call.
type processing struct {
	log    *Log
	fn     func(tx *Tx, r Record) error
	member *ConsumerGroup
	steps  *txbuf.Steps[*member.Partition, member.Mark] // commits records that read no rows
	tx     *update.Tx                                   // of the latest call

	failing  map[TopicPartition]*failingRecord
	backoffs sync.WaitGroup // at most one goroutine for each entry of failing
	// abandoned holds the partitions with a failed record that cannot be redelivered, so that later records do
	// not commit without it.
	abandoned map[base.TopicPartition]*member.Partition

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
	rounds  [3]round
	turn    int
	overdue overdue

	rerun  rerun
	again  bool  // this attempt follows a conflict
	ranges bool  // fn reads ranges, which cannot see a committing round, so rounds do not overlap
	err    error // from a flush inside a poll
}

// run is the processing loop.
func (p *processing) run(ctx context.Context) (err error) {
	defer func() { err = p.end(ctx, err) }()
	defer p.log.callouts.Enter(p)()
	if err := p.checkDeadLetterTopic(ctx); err != nil {
		return err
	}
	for r, err := range p.member.Records(ctx) {
		if err == errFlushFailed {
			return p.err
		}
		if errors.Is(err, ErrMaxPollInterval) { // continuing would redeliver the record forever
			return fmt.Errorf("Process function took too long: %w", err)
		}
		if lost, ok := errors.AsType[*MemberLostError](err); ok {
			p.forgetFailures(lost.Partitions)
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
	onAssigned, onRevoked := c.member.OnAssigned, c.member.OnRevoked
	c.member.AutoCommit, c.failures.allowed = 0, true
	c.member.ToleratedTimeouts = 5 // an error ends Process, and a failover must not
	c.consumer.BeforeWait = p.beforeWait
	c.closeWithLog = p.closeWithLog
	if onAssigned != nil {
		c.member.OnAssigned = func(ctx context.Context, tps []base.TopicPartition) {
			p.err = cmp.Or(p.err, p.flush(ctx)) // the callback may block
			onAssigned(ctx, tps)
		}
	}
	c.member.OnRevoked = func(ctx context.Context, tps []base.TopicPartition) {
		_ = p.steps.Settle() // the next step, or end, returns the error
		p.err = cmp.Or(p.err, p.flush(ctx))
		p.forgetFailures(publicPartitions(tps))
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
	p.stop(calls.ErrClosing)
	timer := time.NewTimer(min(p.log.engine.CloseTimeout(), member.RequestTimeout))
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
	o, m, err := p.member.do.MarkOf((*produce.Record)(&r))
	if err == nil {
		err = cmp.Or(p.err, p.steps.Err())
	}
	if err != nil {
		return p.unlessLost(public(err))
	}
	if len(p.held) == 0 {
		p.since = p.log.cfg.Clock.Now()
	}
	p.rerun = rerun{}
	h := heldRecord{Record: r, of: o, mark: m}
	failed, err := p.call(ctx, &h)
	others := !p.alone()
	if others && (failed || err != nil || !p.do.Fits()) {
		// The held records may be the cause: they count toward the size limit, and may need a rerun
		// with different rows.
		p.ranges = p.ranges || p.do.WantsRange()
		p.undo()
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
		if err = p.fail(ctx, h, failed, err); errors.Is(err, store.ErrRowChanged) {
			return p.single(ctx, h)
		}
		return err
	}
	return p.drop(p.unlessLost(public(p.steps.Add(p.do, o, m))))
}

// call runs fn for a record, and sets its jobs. failed reports whether a Tx method returned an error.
func (p *processing) call(ctx context.Context, h *heldRecord) (failed bool, err error) {
	tx := p.log.updates.NewTx(ctx, p.do, p.member.do)
	p.tx, p.start = tx, p.do.Savepoint()
	returned := false
	defer func() {
		if !returned { // runtime.Goexit, after which end still commits the held records
			p.undo()
		}
	}()
	err = tx.Run("Process", func() error {
		if len(p.held) > 0 {
			p.overdue.start()
			defer p.overdue.stop()
		}
		return p.fn(publicTx(tx), h.Record)
	})
	state := tx.State()
	returned, h.jobs = true, state.Jobs
	switch commitErr := p.steps.Err(); {
	case err == nil:
	case commitErr != nil && errors.Is(err, commitErr): // returned by tx.Get
		err = commitErr
	case state.Interrupted != nil && errors.Is(err, state.Interrupted):
		err = state.Interrupted
	default:
		err = newProcessError(&h.Record, err)
	}
	return state.Failed, err
}

// alone reports whether the latest call is independent of the calls for other records.
func (p *processing) alone() bool {
	return len(p.held) == 0 && p.storing == nil && !p.partial && p.rejected == nil
}

// undo discards the writes of the latest call.
func (p *processing) undo() { p.tx.Rollback() }

// Running implements update.Callout. It returns nil in a rebalance callback.
func (p *processing) Running() *update.Tx {
	if p.tx == nil || !p.tx.Open() {
		return nil
	}
	return p.tx
}

// unlessLost returns the error that should end Process. It returns nil if the member has lost its
// partitions, which a poll will report shortly. Records polled until then are skipped and
// redelivered.
func (p *processing) unlessLost(err error) error {
	if err == nil {
		return nil
	}
	if lost := p.member.do.Err(); errors.Is(lost, ErrMemberLost) {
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

// end commits the remaining records, leaves the group, and joins any errors with err.
func (p *processing) end(ctx context.Context, err error) error {
	flushed := cmp.Or(p.err, p.flush(ctx))
	stored := p.steps.Close()
	defer p.backoffs.Wait()
	defer p.stop(nil)
	abandoned := errors.Is(errors.Join(err, flushed, stored), errCommitAbandoned)
	leave := p.member.do.Close
	if abandoned {
		leave = p.member.do.Abandon
	}
	defer p.log.release(p.member)
	err, flushed = calls.ClosedError(ctx, err), calls.ClosedError(ctx, flushed)
	for _, e := range []error{flushed, stored, leave()} {
		if e != nil && !errors.Is(e, ErrMemberLost) && !errors.Is(err, e) {
			err = errors.Join(err, e)
		}
	}
	return err
}
