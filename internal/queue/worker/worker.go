package worker

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Worker is one member of a queue. It is safe for concurrent use.
type Worker struct {
	set      *Set
	group    string
	member   queue.Member
	withdraw func() // see Registry.Announce
	cfg      Config
	now      func() time.Time

	// stopped is canceled, with mu held, when no further job may be taken. Its cause is the reason.
	stopped  context.Context
	stop     context.CancelCauseFunc
	drained  chan struct{}  // closed by Close once no job is running
	handlers sync.WaitGroup // the goroutines of Work
	wg       sync.WaitGroup // all others
	closing  base.WaitOnce
	// requests is the context of the sources' requests. Close cancels it if a dialed Log's server is gone.
	requests    context.Context
	endRequests context.CancelCauseFunc
	// interrupted tells maintain that another goroutine has canceled a call. It is never closed.
	interrupted chan struct{}

	mu       sync.Mutex
	idle     list.List // of chan struct{}: one for each goroutine that waits for a job, closed to wake it
	sources  []*source
	ready    []*Job // acquired and not taken, oldest first
	running  []*Job // taken and not finished
	closeErr error
	// returnsJobs is set if Close has found jobs without an outcome, which leaving returns to the queue.
	returnsJobs bool
	// readyTimer is nil unless it is running; see watchReadyLocked.
	readyTimer *time.Timer
	// lease is how long a lock lasts after the request that acquired or renewed it was sent. It is 0 in a
	// standalone Log, whose leader is never out of reach, and pauses together with the worker.
	lease time.Duration
	// These follow the queue's settings.
	paused, singleAttempt, ordered bool

	tokens *tokenBucket // nil without Config.Rate
	outage outageBackoff
	demand
	workCalls
	failures, overruns, stalls jobReport
}

func newWorker(set *Set, group string, topics int, cfg Config) *Worker {
	w := &Worker{set: set, group: group, member: queue.Member{ID: set.o.Queues.NewWorkerID(), Embedded: true}, cfg: cfg,
		now: base.Steady(set.o.Clock), drained: make(chan struct{}), interrupted: make(chan struct{}, 1),
		demand:   demand{acquiring: make([]int, topics)},
		failures: jobReport{message: "job failed"},
		overruns: jobReport{message: "job ignores its context and is still running"},
		stalls:   jobReport{message: "too many jobs ignore their context; running fewer jobs at a time"}}
	c := w.queueConfig()
	w.paused, w.singleAttempt, w.ordered = c.Paused, c.MaxAttempts == 1, c.OrderByKey
	if set.o.Clustered {
		w.lease = c.LockDuration
	}
	if cfg.Rate != nil {
		w.tokens = &tokenBucket{Rate: *cfg.Rate, tokens: float64(cfg.Rate.Burst), at: w.now()}
	}
	return w
}

// start adds the worker to its Set, and starts attaching the topics.
func (w *Worker) start(topics []*catalog.Topic, settled chan<- error) error {
	w.mu.Lock() // Set.Close must not close the worker before its goroutines have started
	defer w.mu.Unlock()
	if err := w.set.add(w); err != nil {
		return err
	}
	w.stopped, w.stop = context.WithCancelCause(context.Background())
	w.requests, w.endRequests = context.WithCancelCause(w.set.o.Calls.Draining())
	w.wg.Go(w.maintain)
	for rank, t := range topics {
		if !w.cfg.Priority {
			rank = 0
		}
		w.wg.Go(func() { w.followTopic(t, rank, settled) })
	}
	return nil
}

// Take blocks until w has jobs, and returns the handles of 1 to limit of them. H is the type of Job.Handle.
func Take[H any](ctx context.Context, w *Worker, limit int) ([]H, error) {
	if err := calls.ContextError(ctx); err != nil {
		return nil, err
	}
	if limit < 1 {
		return nil, &engine.ConfigError{Property: "limit", Value: strconv.Itoa(limit), Rule: "must be at least 1"}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.awaitLocked(ctx, min(limit, takeRecordsMax)); err != nil {
		return nil, err
	}
	jobs := append(make([]H, 0, min(limit, len(w.ready))), w.takeLocked().Handle.(H))
	for len(jobs) < limit && w.hasReadyLocked() {
		jobs = append(jobs, w.takeLocked().Handle.(H))
	}
	w.scheduleLocked()
	return jobs, nil
}

// Wait blocks until ctx is done or the worker has stopped, and returns the reason.
func (w *Worker) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.stopped.Done():
		return context.Cause(w.stopped)
	}
}

func (w *Worker) queueConfig() queueadmin.Config {
	return queueadmin.ReadConfig(w.set.o.Configs, w.group)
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
// the next renewal, as after a slow response or a pause of the process, and all jobs of a paused queue.
func (w *Worker) hasReadyLocked() bool {
	if w.paused {
		w.returnReadyLocked(func(*Job) bool { return true })
	} else if w.lease > 0 {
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
	c.left--
	if c.left == 0 {
		close(c.done)
	}
}

// Finish gives n jobs an outcome, and blocks until that is durable. The jobs are passed one by one, so that the
// caller need not convert a slice of handles. job returns nil for an invalid handle.
func (w *Worker) Finish(ctx context.Context, outcome error, n int, job func(i int) *Job) error {
	if err := calls.ContextError(ctx); err != nil {
		return err
	}
	for i := range n {
		if j := job(i); j == nil || j.source.w != w {
			return &engine.ConfigError{Property: "jobs", Rule: "must come from this worker"}
		}
	}
	ack, call := AckOf(outcome), &finishCall{left: n + 1, done: make(chan struct{})}
	w.mu.Lock()
	select {
	case <-w.drained:
		w.mu.Unlock()
		return engine.ErrClosed
	default:
	}
	for i := range n {
		j, ack := job(i), ack
		if w.isOutage(ack, outcome) {
			ack = w.excuseLocked(j, ack, 0)
		}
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
	outcome.First, outcome.Last, outcome.Lock = j.offset, j.offset, j.lock
	j.source.sendLocked(outcome, ackWaiter{call: call})
	if w.ordered { // the same request can acquire the next job of the key
		j.source.wakeLocked()
	}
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

// drop implements Set.Drop.
func (w *Worker) drop(id queueapi.JobID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, j := range slices.Concat(w.ready, w.running) {
		if p := j.source.partition; id == (queueapi.JobID{Topic: p.Topic.Name, Partition: p.Number, Offset: j.offset}) {
			w.ready = slices.DeleteFunc(w.ready, func(o *Job) bool { return o == j })
			w.forgetLocked(j)
			w.interruptLocked(j, fmt.Errorf("%w: the job was canceled", lockLost(j)))
			base.Signal(w.interrupted)
			w.scheduleLocked()
		}
	}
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
	if w.stopped.Err() == nil && !errors.Is(cause, engine.ErrClosed) { // the program may not look at the result of Work
		w.wg.Go(func() { w.set.o.Logger.Warn("worker stopped", "group", w.group, "err", cause) })
	}
	w.stop(cause)
	if w.readyTimer != nil {
		w.readyTimer.Stop()
	}
	for _, j := range w.ready {
		w.finishLocked(j, queue.Ack{Type: queue.Return}, nil)
	}
	w.ready = nil
	w.wakeIdleLocked(w.idle.Len())
}

// Close returns the unfinished jobs to the queue without counting their attempts, and blocks until that
// is durable. A blocked Take returns ErrClosed. Later calls return the same result.
func (w *Worker) Close() error {
	w.closing.Do(func() {
		w.stopWith(engine.ErrClosed)
		w.awaitCalls()
		defer w.endRequests(nil)
		defer w.set.o.Calls.OnOutage(w.endRequests)()

		w.mu.Lock()
		close(w.drained)
		w.returnsJobs = len(w.running) > 0
		for len(w.running) > 0 {
			w.forgetLocked(w.running[0])
		}
		for _, s := range w.sources {
			s.leaveLocked()
		}
		w.mu.Unlock()
		w.wg.Wait()
		w.set.suspects.forget(w)
		w.withdraw()
		w.set.remove(w)
	})
	return w.closeErr
}

// IsPermanent reports whether an error stops a worker.
func IsPermanent(err error) bool {
	return err != nil && slices.ContainsFunc([]error{engine.ErrClosed, engine.ErrTopicDeleted, coordinator.ErrGroupNotFound, storetype.ErrFailed, storetype.ErrCorrupt,
		engine.ErrDenied, engine.ErrForeignDirectory},
		func(target error) bool { return errors.Is(err, target) })
}
