package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
)

// Env is what a Call needs of its Log.
type Env struct {
	Member      member.Env
	Updates     *update.Runner
	Topics      *catalog.Admin
	DeadLetters *deadletter.Mover
	Counters    *Counters
	// Panicked reports a panic of the function.
	Panicked func(what string, value any, stack []byte)
}

// Counters are shared by the Calls of a Log.
type Counters struct {
	update.Counters
	FailedAttempts, DeadLetters, StalledCommits atomic.Int64
}

// Call is a call of Log.Process.
type Call struct {
	env    Env
	fn     func(*update.Tx, engine.Record) error
	policy Policy
	member *member.Member
	stream *stream    // commits records that read no rows
	tx     *update.Tx // of the latest call

	failing  map[base.TopicPartition]*failingRecord
	backoffs sync.WaitGroup // at most one goroutine for each entry of failing
	// abandoned holds the partitions with a failed record that cannot be redelivered, so that later records do
	// not commit without it.
	abandoned map[base.TopicPartition]*member.Partition

	// Only the goroutine of Process flushes and closes the member, between two records. Log.Close calls stop.
	stopping context.Context // canceled with the caller's context or by stop
	stop     context.CancelCauseFunc
	ended    chan struct{} // closed when Process returns
	// serverGone is canceled if the server of a dialed Log is unreachable while the Call stops. It ends all commits.
	serverGone context.Context
	giveUp     context.CancelCauseFunc

	// Records that read rows are processed in chunks. While one chunk commits, the next runs and
	// sees its writes.
	*chunk
	storing *chunk // the chunk being committed, or nil
	// chunks is a ring. It has three entries because the committing chunk depends on its
	// predecessor.
	chunks  [3]chunk
	chunkAt int // index of chunk in chunks
	overdue overdue

	// upcoming has the records that the consumer has decoded and not yet yielded, and upcomingKeys is p.yieldUpcomingKeys.
	upcoming     []engine.Record
	upcomingKeys iter.Seq[[]byte]

	rerun  rerun
	again  bool  // this attempt follows a conflict
	ranges bool  // fn reads ranges, which cannot see a committing chunk, so chunks do not overlap
	err    error // from a flush inside a poll
}

// Join joins a group for a Call of fn, which lasts until ctx ends. After success, the caller must call Run.
func Join(ctx context.Context, env Env, group string, topics []string, o member.Options, policy Policy, fn func(*update.Tx, engine.Record) error) (*Call, error) {
	p := &Call{env: env, fn: fn, policy: policy.withDefaults(group), ended: make(chan struct{}),
		failing: make(map[base.TopicPartition]*failingRecord), abandoned: make(map[base.TopicPartition]*member.Partition)}
	if err := p.policy.validate(topics); err != nil {
		return nil, err
	}
	ctx, p.stop = context.WithCancelCause(engine.Persistent(ctx))
	p.stopping = ctx
	p.serverGone, p.giveUp = context.WithCancelCause(engine.Persistent(context.Background()))
	p.stream = newStream(env.Updates.Buffers, p.commit, func() { p.member.TriggerReconcile() })
	for i := range p.chunks {
		buf := env.Updates.Buffers.New()
		buf.BeforeReads = p.stream.Settle
		buf.View = func() (engine.Rows, error) {
			p.tx.StartExpiryCheck()
			return env.Updates.Committer.Rows(ctx, p.again)
		}
		p.chunks[i].buf = buf
	}
	p.chunk, p.overdue, p.upcomingKeys = &p.chunks[0], newOverdue(p.commitOverdue), p.yieldUpcomingKeys
	var err error
	p.member, err = member.Join(ctx, env.Member, group, topics, p.configure(o))
	if err != nil {
		defer p.stop(nil)
		return nil, calls.ClosedError(ctx, err)
	}
	return p, nil
}

// Run processes records until the Call fails or is stopped, and then leaves the group.
func (p *Call) Run() (err error) {
	ctx := p.stopping
	var watching sync.WaitGroup
	defer watching.Wait()
	defer close(p.ended)
	watching.Go(func() {
		<-ctx.Done() // at the latest in end
		defer p.env.Member.Calls.OnOutage(p.giveUp)()
		<-p.ended
	})
	defer func() { err = p.end(ctx, err) }()
	defer p.env.Member.Callouts.Enter(p)()
	if err := p.checkDeadLetterTopic(ctx); err != nil {
		return err
	}
	for r, err := range p.member.Records(ctx) {
		if err == errFlushFailed {
			return p.err
		}
		if errors.Is(err, member.ErrMaxPollInterval) { // continuing would redeliver the record forever
			//lint:ignore ST1005 Process is the name of a method.
			return fmt.Errorf("Process function took too long: %w", err)
		}
		if errors.Is(err, member.ErrLost) {
			p.forgetFailures(p.member.LostPartitions())
			p.stream.Forget()
			if p.storing != nil {
				<-p.storing.done // if the commit fails, its records are redelivered
				p.storing = nil
			}
			if err := p.drop(nil); err != nil {
				return err
			}
			continue
		}
		if errors.Is(err, storetype.ErrRemote) || errors.Is(err, engine.ErrUnavailable) { // already logged; the consumer retries
			continue
		}
		if err != nil {
			return err
		}
		if err := p.handle(ctx, r); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// configure adapts the program's options for the member.
func (p *Call) configure(o member.Options) member.Options {
	onAssigned, onRevoked := o.OnAssigned, o.OnRevoked
	o.AutoCommit, o.IdleCommits = member.DefaultOptions().AutoCommit, true
	o.ToleratedTimeouts = 5 // an error ends Process, and a failover must not
	if p.env.Member.Groups.Dialed() {
		o.ToleratedTimeouts = math.MaxInt // nor must a slow connection, on which heartbeats wait behind records
	}
	o.Consumer.BeforeWait = p.beforeWait
	o.Consumer.BeforeRun = func(run []engine.Record) { p.upcoming = run }
	if onAssigned != nil {
		o.OnAssigned = func(ctx context.Context, tps []base.TopicPartition) {
			p.err = cmp.Or(p.err, p.flush(ctx)) // the callback may block
			onAssigned(ctx, tps)
		}
	}
	o.OnRevoked = func(ctx context.Context, tps []base.TopicPartition) {
		_ = p.stream.Settle() // the next record, or end, returns the error
		p.err = cmp.Or(p.err, p.flush(ctx))
		p.forgetFailures(tps)
		if onRevoked != nil {
			onRevoked(ctx, tps)
		}
	}
	return o
}

// errFlushFailed ends a poll of Process; Call.err has the cause. The member must not see the
// cause: it would attribute an ErrTopicDeleted to a topic that it reads, and continue past the
// uncommitted records.
var errFlushFailed = errors.New("leat: flush failed")

// beforeWait commits the held records when there are no others to process.
func (p *Call) beforeWait(ctx context.Context) error {
	p.err = cmp.Or(p.err, p.flush(ctx), p.unlessLost(p.stream.Err()))
	if p.err != nil {
		return errFlushFailed
	}
	return nil
}

// Stop ends the Call because its Log is closing, and waits for Run to return. It waits for at most grace,
// because fn may be blocked in a call that only the rest of Log.Close ends.
func (p *Call) Stop(grace time.Duration) {
	p.stop(calls.ErrClosing)
	timer := time.NewTimer(min(grace, member.RequestTimeout))
	defer timer.Stop()
	select {
	case <-p.ended:
	case <-timer.C:
	}
}

// handle calls fn for a record and queues the result for commit: in the current chunk if fn read
// rows, otherwise in p.stream.
func (p *Call) handle(ctx context.Context, r *engine.Record) error {
	o, m, err := p.member.MarkOf(r)
	if err == nil {
		err = cmp.Or(p.err, p.stream.Err())
	}
	if err != nil {
		return p.unlessLost(err)
	}
	if len(p.held) == 0 {
		p.since = p.env.Member.Clock.Now()
	}
	p.rerun = rerun{}
	h := heldRecord{Record: *r, of: o, mark: m}
	p.upcoming = p.upcoming[min(1, len(p.upcoming)):]
	failed, err := p.call(ctx, &h, p.upcomingKeys)
	others := !p.alone()
	if others && (failed || err != nil || !p.buf.Fits()) {
		// The call has failed or is too large, but the earlier, uncommitted records may be the cause. They count toward
		// the size limit, and the function has read their writes, which a conflict may still undo. So they are
		// committed first, and the record runs again alone. Only that result counts.
		p.ranges = p.ranges || p.buf.WantsRange()
		p.undo()
		if err := p.flush(ctx); err != nil {
			return err
		}
		return p.single(ctx, h)
	}
	if err == nil && len(h.jobs) > 0 {
		// The call has acknowledged jobs, so it commits in a chunk. The earlier records in the stream must commit
		// first, as before a read, or this record's offset would pass them.
		err = p.stream.Settle()
	}
	// The stream takes only a record that depends on nothing. Behind an uncommitted chunk, even a record that has read
	// no rows joins a chunk, so that the offsets are committed in order.
	if err == nil && (others || p.buf.HasRead() || len(h.jobs) > 0) {
		return p.hold(ctx, h)
	}
	if err != nil {
		if err = p.fail(ctx, h, failed, err); errors.Is(err, storetype.ErrRowChanged) {
			return p.single(ctx, h)
		}
		return err
	}
	return p.drop(p.unlessLost(p.stream.Add(p.buf, o, m)))
}

// prefetchMin is the least number of upcoming records whose rows are prefetched.
const prefetchMin = 16

// yieldUpcomingKeys yields the keys of the records that will probably join the current chunk. Rows that are prefetched for
// later records are lost with the chunk's view, and a slow function has few records in each chunk.
func (p *Call) yieldUpcomingKeys(yield func([]byte) bool) {
	previous := &p.chunks[(p.chunkAt+len(p.chunks)-1)%len(p.chunks)]
	expected := max(prefetchMin, 2*len(previous.held), 2*len(p.held))
	for i := range min(expected, len(p.upcoming)) {
		if !yield(p.upcoming[i].Key) {
			return
		}
	}
}

// call runs fn for a record, and sets its jobs. failed reports whether a Tx method returned an error. following has the
// keys of the next records, or is nil.
func (p *Call) call(ctx context.Context, h *heldRecord, following iter.Seq[[]byte]) (failed bool, err error) {
	tx := p.env.Updates.NewTx(ctx, p.buf, p.member)
	tx.Expect(h.Key, following)
	p.tx, p.start = tx, p.buf.Savepoint()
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
		return p.fn(tx, h.Record)
	})
	state := tx.State()
	returned, h.jobs = true, state.Jobs
	switch commitErr := p.stream.Err(); {
	case err == nil:
	case passesOn(err, commitErr): // returned by tx.Get
		err = commitErr
	case passesOn(err, state.Interrupted):
		err = state.Interrupted
	default:
		err = newProcessError(&h.Record, err)
	}
	return state.Failed, err
}

// passesOn reports whether the function's error is or wraps that of a Tx method. The function has received the root
// package's form of that error, which has only the text in common with it.
func passesOn(err, ofMethod error) bool {
	if err == nil || ofMethod == nil {
		return false
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok && slices.ContainsFunc(joined.Unwrap(), func(e error) bool { return passesOn(e, ofMethod) }) {
		return true
	}
	return errors.Is(err, ofMethod) || fmt.Sprint(err) == ofMethod.Error() || passesOn(errors.Unwrap(err), ofMethod)
}

// alone reports whether the latest call is independent of the calls for other records.
func (p *Call) alone() bool {
	return len(p.held) == 0 && p.storing == nil && !p.partial && p.rejected == nil
}

// undo discards the writes of the latest call.
func (p *Call) undo() { p.tx.Rollback() }

// Running implements update.Callout. It returns nil in a rebalance callback.
func (p *Call) Running() *update.Tx {
	if p.tx == nil || !p.tx.Open() {
		return nil
	}
	return p.tx
}

// unlessLost returns the error that should end Process. It returns nil if the member has lost its
// partitions, which a poll will report shortly. Records polled until then are skipped and
// redelivered.
func (p *Call) unlessLost(err error) error {
	if err == nil {
		return nil
	}
	if lost := p.member.Err(); errors.Is(lost, member.ErrLost) {
		return nil
	} else if lost != nil {
		return lost
	}
	return err
}

// unlessStreamLost is unlessLost for an error from call. It suppresses only the failed commit of
// the stream, never an error of fn.
func (p *Call) unlessStreamLost(err error) error {
	if _, own := errors.AsType[*ProcessError](err); own {
		return err
	}
	return p.unlessLost(err)
}

// end commits the remaining records, leaves the group, and joins any errors with err.
func (p *Call) end(ctx context.Context, err error) error {
	flushed := cmp.Or(p.err, p.flush(ctx))
	stored := p.stream.Close()
	defer p.backoffs.Wait()
	defer p.stop(nil)
	abandoned := errors.Is(errors.Join(err, flushed, stored), errCommitAbandoned)
	leave := p.member.Close
	if abandoned {
		leave = p.member.Abandon
	}
	err, flushed = calls.ClosedError(ctx, err), calls.ClosedError(ctx, flushed)
	for _, e := range []error{flushed, stored, leave()} {
		switch {
		case e == nil || errors.Is(e, member.ErrLost) || errors.Is(err, e):
		case err == nil:
			err = e
		case e.Error() != err.Error():
			err = errors.Join(err, e)
		}
	}
	return err
}
