package leat

import (
	"cmp"
	"container/list"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/queue"
)

// Worker takes jobs from a queue and finishes them explicitly, for programs that process jobs in batches
// or run their own goroutines. Most programs use [Log.Work]. A Worker is safe for concurrent use.
//
// The Worker renews the acquisition lock of each job until the job is finished or times out; see
// [WithJobTimeout].
type Worker struct {
	log    *Log
	group  string
	member queue.Member
	cfg    workConfig
	now    func() time.Time

	// stopped is canceled, with mu held, when no further job may be taken. Its cause is the reason.
	stopped  context.Context
	stop     context.CancelCauseFunc
	drained  chan struct{}  // closed by Close once no job is running
	handlers sync.WaitGroup // the goroutines of Work
	wg       sync.WaitGroup // all others
	closing  base.WaitOnce
	// interrupted tells maintain that another goroutine has canceled a call. It is never closed.
	interrupted chan struct{}

	mu       sync.Mutex
	idle     list.List // of chan struct{}: one for each goroutine that waits for a job, closed to wake it
	sources  []*workerSource
	ready    []*Job // acquired and not taken, oldest first
	running  []*Job // taken and not finished
	closeErr error
	// readyTimer is nil unless it is running; see watchReadyLocked.
	readyTimer *time.Timer
	// lease is how long a lock lasts after the request that acquired or renewed it was sent. It is 0 in a
	// standalone Log, whose leader is never out of reach, and pauses together with the worker.
	lease time.Duration
	demand
	workCalls
	failures, overruns, stalls jobReport
}

// NewWorker returns a worker of a group's queue for the topics, which must exist unless
// [Config.AutoCreateTopics] is set. It also reads partitions that are added later. If the queue does not
// exist, it is created as by [Log.Work].
//
// NewWorker blocks until the queue is attached to all partitions. If some stay unavailable for 10 seconds, it
// logs a warning and returns a worker that attaches them once they are available.
//
// NewWorker returns [ErrUnknownTopic], [ErrNoQueues], an [*InvalidNameError], a [*ConfigError], or
// [ErrUnknownGroup] if a consumer group has that name.
func (l *Log) NewWorker(ctx context.Context, group string, topics []string, opts ...WorkOption) (*Worker, error) {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return nil, err
	}
	defer l.end()
	return l.newWorker(ctx, group, topics, opts, nil)
}

// newWorker starts a worker and, if fn is not nil, the goroutines that call it.
func (l *Log) newWorker(ctx context.Context, group string, topics []string, opts []WorkOption, fn func(context.Context, *Job) error) (*Worker, error) {
	cfg, err := newWorkConfig(opts)
	if err != nil {
		return nil, err
	}
	if len(topics) == 0 {
		return nil, &ConfigError{Property: "topics", Rule: "must name at least one topic"}
	}
	var followed []*Topic
	for _, name := range topics {
		t, err := l.Topic(ctx, name)
		if errors.Is(err, ErrUnknownTopic) && l.cfg.AutoCreateTopics && !catalog.IsInternal(name) {
			created, createErr := l.admin.ForProduce(ctx, name)
			t, err = l.topic(created), public(createErr)
		}
		if err = cmp.Or(err, public(catalog.RejectInternal(name, "cannot be a queue"))); err != nil {
			return nil, err
		}
		if !slices.Contains(followed, t) {
			followed = append(followed, t)
		}
	}
	slow := time.AfterFunc(attachStall, func() {
		l.cfg.Logger.Warn("starting a worker is delayed; waiting for the cluster or the group's coordinator", "group", group)
	})
	err = l.alterQueue(ctx, group, nil)
	if slow.Stop(); err != nil {
		return nil, err
	}
	w := &Worker{log: l, group: group, member: queue.Member{ID: rand.Text(), Embedded: true}, cfg: cfg,
		now: base.Steady(l.cfg.Clock), drained: make(chan struct{}), interrupted: make(chan struct{}, 1),
		demand:   demand{acquiring: make([]int, len(followed))},
		failures: jobReport{message: "job failed"},
		overruns: jobReport{message: "job ignores its context and is still running"},
		stalls:   jobReport{message: "too many jobs ignore their context; running fewer jobs at a time"}}
	if fn != nil {
		w.workCalls = workCalls{fn: fn, work: ctx, calls: make(map[*Job]struct{}), canceled: make(map[jobID]int)}
	}
	if l.cfg.Cluster != nil {
		w.lease = l.queueConfig(group).LockDuration
	}
	settled := make(chan error, len(followed))
	if err := w.start(followed, settled); err != nil {
		return nil, err
	}
	if err := w.awaitAttached(ctx, settled, len(followed)); err != nil {
		_ = w.Close() // it has sent no request that could fail
		return nil, err
	}
	if fn != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.startHandlersLocked()
	}
	return w, nil
}

// start hands the worker to the Log, and starts attaching the topics.
func (w *Worker) start(topics []*Topic, settled chan<- error) error {
	w.mu.Lock() // Log.Close must not close the worker before its goroutines have started
	defer w.mu.Unlock()
	if err := w.log.adopt(w); err != nil {
		return err
	}
	w.stopped, w.stop = context.WithCancelCause(context.Background())
	w.wg.Go(w.maintain)
	for rank, t := range topics {
		if !w.cfg.priority {
			rank = 0
		}
		w.wg.Go(func() { w.followTopic(t, rank, settled) })
	}
	return nil
}

// Take blocks until jobs are available, and returns from 1 to limit of them. Their attempts are counted
// on disk. Finish each with [Worker.Finish] or [Tx.Ack].
//
// Take returns the error of ctx, or the error that has stopped the worker: [ErrClosed],
// [ErrTopicDeleted], [ErrUnknownGroup] if the queue was deleted, [ErrStorageFailed] or [ErrCorrupt].
// After a corrupt batch, the queue continues once [Partition.DeleteRecords] has removed it.
func (w *Worker) Take(ctx context.Context, limit int) ([]*Job, error) {
	if err := contextError(ctx); err != nil {
		return nil, err
	}
	if limit < 1 {
		return nil, &ConfigError{Property: "limit", Value: strconv.Itoa(limit), Rule: "must be at least 1"}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.awaitLocked(ctx, min(limit, takeRecordsMax)); err != nil {
		return nil, err
	}
	jobs := append(make([]*Job, 0, min(limit, len(w.ready))), w.takeLocked())
	for len(jobs) < limit && w.hasReadyLocked() {
		jobs = append(jobs, w.takeLocked())
	}
	w.scheduleLocked()
	return jobs, nil
}

// awaitLocked waits until a job is ready, and meanwhile asks for n.
func (w *Worker) awaitLocked(ctx context.Context, n int) error {
	for {
		if err := cmp.Or(context.Cause(w.stopped), ctx.Err()); err != nil {
			w.wakeIdleLocked(min(1, len(w.ready))) // this goroutine may have been woken for a job
			return err
		} else if w.hasReadyLocked() {
			return nil
		}
		w.wanted += n
		w.scheduleLocked()
		woken := make(chan struct{})
		place := w.idle.PushBack(woken)
		w.mu.Unlock()
		select {
		case <-woken:
		case <-ctx.Done():
		}
		w.mu.Lock()
		w.wanted -= n
		w.idle.Remove(place)
	}
}

// wakeIdleLocked wakes up to n of the goroutines that wait for a job, in the order of their arrival.
func (w *Worker) wakeIdleLocked(n int) {
	for range min(n, w.idle.Len()) {
		close(w.idle.Remove(w.idle.Front()).(chan struct{}))
	}
}

// hasReadyLocked reports whether a job can be taken. It first returns the jobs whose lock may end before
// the next renewal, as after a slow response or a pause of the process.
func (w *Worker) hasReadyLocked() bool {
	if w.lease > 0 {
		w.returnReadyLocked(func(j *Job) bool { return j.expires.Sub(w.now()) < w.lease/renewalsPerLock })
	}
	return len(w.ready) > 0
}

func (w *Worker) takeLocked() *Job {
	j := w.ready[0]
	w.ready[0], w.ready = nil, w.ready[1:]
	w.running = append(w.running, j)
	j.slot, j.since = len(w.running), w.now()
	if j.suspect != nil {
		w.startProbationLocked(j)
	}
	return j
}

// finishCall is a call of Finish that waits for its acknowledgements. It is guarded by Worker.mu.
type finishCall struct {
	left int
	err  error
	done chan struct{} // closed when left reaches 0
}

func (c *finishCall) report(err error) {
	c.err = cmp.Or(c.err, err)
	if c.left--; c.left == 0 {
		close(c.done)
	}
}

// Finish gives jobs an outcome, and blocks until that is durable. The outcome has the same meaning as
// the result of the function of [Log.Work]; nil acknowledges the jobs. Finish waits for an unfinished
// transaction that has acknowledged one of them.
//
// If the worker no longer holds a job, Finish still finishes the others, and returns [ErrLockLost]. For
// a job of another worker it returns a [*ConfigError] and finishes none. After any other error, including
// that of ctx, the outcome may or may not be stored; if it is not, the jobs are delivered again. In a
// cluster that is also true of ErrLockLost, because an outcome is sent again if its response was lost.
func (w *Worker) Finish(ctx context.Context, outcome error, jobs ...*Job) error {
	if err := contextError(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(jobs, func(j *Job) bool { return j.worker() != w }) {
		return &ConfigError{Property: "jobs", Rule: "must come from this worker"}
	}
	ack, call := ackOf(outcome), &finishCall{left: len(jobs) + 1, done: make(chan struct{})}
	w.mu.Lock()
	select {
	case <-w.drained:
		w.mu.Unlock()
		return ErrClosed
	default:
	}
	for _, j := range jobs {
		if !w.finishLocked(j, ack, call) {
			call.report(lockLost(j))
		}
	}
	call.report(nil)
	w.mu.Unlock()
	select {
	case <-call.done:
		return call.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finishLocked sends a job's outcome, and reports whether the worker still held the job. call may be nil.
func (w *Worker) finishLocked(j *Job, outcome queue.Ack, call *finishCall) bool {
	if !w.forgetLocked(j) {
		return false
	}
	if outcome.Type != queue.Accept && outcome.Type != queue.Return {
		w.reportLocked(&w.failures, j, outcome.Error)
	}
	outcome.First, outcome.Last, outcome.Lock = j.Offset, j.Offset, j.lock
	j.source.sendLocked(outcome, ackWaiter{call: call})
	return true
}

// forgetLocked stops holding a job, which must not be in ready. It reports whether the job was held.
func (w *Worker) forgetLocked(j *Job) bool {
	if j.done {
		return false
	}
	j.done = true
	if j.slot > 0 {
		last := len(w.running) - 1
		moved := w.running[last]
		w.running[j.slot-1], moved.slot = moved, j.slot
		w.running[last], w.running = nil, w.running[:last]
	}
	w.clearSuspectLocked(j)
	return true
}

func (w *Worker) holds(j *Job) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !j.done
}

// returnReadyLocked returns the oldest jobs that have not been taken, while they are stale.
func (w *Worker) returnReadyLocked(stale func(*Job) bool) {
	for len(w.ready) > 0 && stale(w.ready[0]) {
		w.finishLocked(w.ready[0], queue.Ack{Type: queue.Return}, nil)
		w.ready[0], w.ready, w.ahead = nil, w.ready[1:], 0
	}
}

func (w *Worker) stopWith(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopLocked(cause)
}

// watchReadyLocked returns the jobs that are not taken within readyWaitMax.
func (w *Worker) watchReadyLocked() {
	if w.readyTimer != nil || len(w.ready) == 0 {
		return
	}
	w.readyTimer = time.AfterFunc(readyWaitMax/2, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.readyTimer = nil
		w.returnReadyLocked(func(j *Job) bool { return w.now().Sub(j.since) >= readyWaitMax })
		w.watchReadyLocked()
	})
}

func (w *Worker) stopLocked(cause error) {
	if w.stop(cause); w.readyTimer != nil {
		w.readyTimer.Stop()
	}
	for _, j := range w.ready {
		w.finishLocked(j, queue.Ack{Type: queue.Return}, nil)
	}
	w.ready = nil
	w.wakeIdleLocked(w.idle.Len())
}

// renewalsPerLock is how often a lock is renewed within its duration.
const renewalsPerLock = 3

// maintain renews locks and times out jobs, until no job is running any more. It never waits for a request.
func (w *Worker) maintain() {
	l := w.log
	l.labels.Set(goroutine.Queue)
	for {
		configsChanged := l.configs.ResourceChanged(groupResource(w.group))
		now := w.now()
		delay := w.renew(now, l.queueConfig(w.group).LockDuration/renewalsPerLock)
		timer := l.cfg.Clock.NewTimer(delay)
		if leapt := w.now().Sub(now); leapt > time.Second { // a test's clock
			timer.Reset(delay - leapt)
		}
		select {
		case <-timer.C():
		case <-configsChanged:
		case <-w.interrupted:
		case <-w.drained:
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// errJobTimeout is the error of an attempt that exceeded WithJobTimeout.
var errJobTimeout = fmt.Errorf("leat: job timed out: %w", context.DeadlineExceeded)

// renew renews the locks of the running jobs, fails those that have timed out, and interrupts those whose
// lock may have ended. It returns the time until its next call, at most interval.
func (w *Worker) renew(now time.Time, interval time.Duration) (next time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lease > 0 {
		w.lease = interval * renewalsPerLock
	}
	w.returnReadyLocked(func(j *Job) bool { return now.Sub(j.since) >= interval }) // their locks are not renewed
	if next = interval; w.cfg.jobTimeout != Forever {
		next = min(next, w.cfg.jobTimeout)
	}
	for _, j := range slices.Clone(w.running) {
		if next = w.checkTimeoutLocked(j, now, next); j.done {
			continue
		}
		if locked := j.expires.Sub(now); w.lease > 0 && locked > 0 {
			next = min(next, locked)
		} else if w.lease > 0 {
			w.interruptLocked(j, lockLost(j)) // if the lock has survived, the job keeps it until its function returns
		}
		j.source.sendLocked(j.ack(queue.Renew), ackWaiter{renewed: j})
	}
	return w.checkCallsLocked(now, next)
}

// checkTimeoutLocked times out a job that has run for too long. It returns the time until that, at most next.
func (w *Worker) checkTimeoutLocked(j *Job, now time.Time, next time.Duration) time.Duration {
	if w.cfg.jobTimeout == Forever {
		return next
	}
	if left := w.cfg.jobTimeout - max(0, now.Sub(j.since)); left > 0 {
		return min(next, left)
	}
	w.timeOutLocked(j)
	return next
}

func (w *Worker) timeOutLocked(j *Job) {
	if j.timedOut {
		return
	}
	j.timedOut = true
	w.log.workers.timedOut.Add(1)
	if j.cause == ErrClosed {
		w.finishLocked(j, queue.Ack{Type: queue.Return}, nil)
	} else {
		w.finishLocked(j, ackOf(errJobTimeout), nil)
	}
	w.interruptLocked(j, errJobTimeout)
}

// reportInterval is the least time between two lines of a jobReport, in real time.
const reportInterval = 10 * time.Second

// jobReport logs one kind of event at a limited rate. Each line describes the first event since the previous
// line, and counts them all. It is guarded by Worker.mu.
type jobReport struct {
	message string
	attrs   []any
	count   int
	busy    bool // it has a goroutine, so that a slow logger delays no job
}

func (w *Worker) reportLocked(r *jobReport, j *Job, err string) {
	if r.count++; r.count == 1 {
		r.attrs = []any{"group", w.group, "topic", j.Topic, "partition", j.Partition, "offset", j.Offset, "attempt", j.Attempt, "err", err}
	}
	if r.busy {
		return
	}
	r.busy = true
	w.wg.Go(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		for r.count > 0 {
			attrs := append(r.attrs, "count", r.count)
			r.attrs, r.count = nil, 0
			w.mu.Unlock()
			w.log.cfg.Logger.Warn(r.message, attrs...)
			w.pause(reportInterval)
			w.mu.Lock()
		}
		r.busy = false
	})
}

// Close returns the unfinished jobs to the queue without counting their attempts, and blocks until that
// is durable. A blocked Take returns [ErrClosed]. Later calls return the same result.
func (w *Worker) Close() error {
	w.closing.Do(func() {
		w.stopWith(ErrClosed)
		w.awaitHandlers()

		w.mu.Lock()
		close(w.drained)
		for len(w.running) > 0 {
			w.forgetLocked(w.running[0])
		}
		for _, s := range w.sources {
			s.leaveLocked()
		}
		w.mu.Unlock()
		w.wg.Wait()
		w.log.workers.suspect.forget(w)
		w.log.release(w)
	})
	return w.closeErr
}

func (w *Worker) closeWithLog() error { return w.Close() }

// isPermanent reports whether an error stops a worker.
func isPermanent(err error) bool {
	return err != nil && slices.ContainsFunc([]error{ErrClosed, ErrTopicDeleted, ErrUnknownGroup, ErrStorageFailed, ErrCorrupt},
		func(target error) bool { return errors.Is(err, target) })
}
