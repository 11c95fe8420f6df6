package worker

import (
	"context"
	"errors"
	"runtime/debug"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/update"
)

const (
	// overdueAfter is how long a call may take to return once its context is canceled, by the Log's clock.
	overdueAfter = 5 * time.Second
	// replacedCallsMax limits the overdue calls whose goroutines a worker replaces, unless Config.Workers is higher.
	replacedCallsMax = 1000
	// canceledPerJobMax limits the canceled calls of one job that a worker lets pile up.
	canceledPerJobMax = 3
	// diskFullDelay is how long a goroutine, and at least its job, wait after a full disk has failed the call. Even the
	// outcomes of a backlog that fails at full speed would take the space that recovery needs.
	diskFullDelay = 10 * time.Second
)

var (
	errGoexit       = errors.New("leat: job called runtime.Goexit")
	errStillRunning = errors.New("leat: earlier attempts of the job have ignored their context and are still running")
)

// workCalls tracks the calls of Work's function. A call may outlast its job's lock: after Tx.Ack, a timeout or
// the loss of the lock.
type workCalls struct {
	fn   func(context.Context, *Job) error // nil if the program takes the jobs itself
	work context.Context                   // the context of Work

	// Guarded by Worker.mu.
	calls      map[*Job]struct{}
	canceled   map[jobID]int // the number of calls whose context is canceled
	overdue    int           // those of them that have outlasted overdueAfter
	goroutines int
}

// jobID is the same for all attempts of a job in one worker.
type jobID struct {
	source *source
	offset base.Offset
}

// hasDeadlines reports whether the contexts of calls time out by themselves. A deadline is in real time, so
// it cannot follow another clock.
func (w *Worker) hasDeadlines() bool {
	_, system := w.set.o.Clock.(base.SystemClock)
	return system && w.cfg.JobTimeout != topicconfig.Forever
}

// goroutinesWantedLocked returns the number of goroutines that Work needs.
func (w *Worker) goroutinesWantedLocked() int {
	return w.cfg.Workers + min(w.overdue, max(replacedCallsMax, w.cfg.Workers))
}

// startHandlersLocked starts the goroutines that Work lacks.
func (w *Worker) startHandlersLocked() {
	for ; w.goroutines < w.goroutinesWantedLocked() && w.stopped.Err() == nil; w.goroutines++ {
		w.handlers.Go(func() { w.handle(nil, queue.Ack{}) })
	}
}

// Handler is the owner in Options.Callouts of a goroutine that calls the function of Work.
type Handler struct{ job **Job }

// Job identifies the job whose function is running. Only the Handler's goroutine may call it.
func (h Handler) Job() (group string, _ base.TopicPartition, _ base.Offset) {
	j := *h.job
	return j.source.w.group, j.source.partition.Name(), j.offset
}

// handle finishes j, if it is not nil, and then runs jobs one after another.
func (w *Worker) handle(j *Job, outcome queue.Ack) {
	defer w.set.o.Callouts.Enter(Handler{&j})()
	defer func() {
		if j != nil { // the function has called runtime.Goexit, as testing.T.Fatal does
			w.handlers.Go(func() { w.handle(j, outcome) })
		}
	}()
	values := context.WithoutCancel(w.work)
	for {
		j = w.finishAndTake(j, outcome, &callContext{values: values})
		if j == nil {
			return
		}
		w.call(j, &outcome)
	}
}

// finishAndTake ends the previous call, if any, and waits for the next job. It returns nil if the goroutine
// must exit: the worker has stopped, or another goroutine has replaced it.
func (w *Worker) finishAndTake(previous *Job, outcome queue.Ack, ctx *callContext) *Job {
	w.mu.Lock()
	defer w.mu.Unlock()
	if previous != nil {
		w.endCallLocked(previous, outcome)
		if previous.diskFull {
			w.mu.Unlock()
			_ = base.Sleep(w.stopped, w.set.o.Clock, diskFullDelay) // the loop below ends if the worker has stopped
			w.mu.Lock()
		}
	}
	for w.goroutines <= w.goroutinesWantedLocked() && w.awaitLocked(context.Background(), 1) == nil {
		j := w.takeLocked()
		if w.canceled[j.id()] >= canceledPerJobMax {
			w.finishLocked(j, AckOf(errStillRunning), nil)
			continue
		}
		if w.hasDeadlines() {
			ctx.deadline = j.since.Add(w.cfg.JobTimeout)
		}
		j.ctx, w.calls[j] = ctx, struct{}{}
		w.scheduleLocked()
		return j
	}
	w.goroutines--
	return nil
}

// call calls the function and sets the job's outcome, also if the function panics or ends its goroutine.
func (w *Worker) call(j *Job, outcome *queue.Ack) {
	defer j.ctx.cancel(nil)
	err := errGoexit
	defer func() { *outcome = w.outcomeOf(j, err, j.ctx.cause()) }()
	defer func() {
		if v := recover(); v != nil {
			w.set.o.Panicked("Work", v, debug.Stack())
			err = PanicOutcome(v)
		}
	}()
	err = w.fn(j.ctx, j)
}

// outcomeOf returns the outcome of a call that ended with err. cause is that of the call's context.
func (w *Worker) outcomeOf(j *Job, err, cause error) queue.Ack {
	outcome := AckOf(err)
	switch {
	case cause == errJobTimeout: // the deadline may have passed before maintain noticed
		w.mu.Lock()
		defer w.mu.Unlock()
		w.timeOutLocked(j)
	case cause != nil && errors.Is(cause, update.ErrLockLost):
		return queue.Ack{Type: queue.Return}
	case err != nil && (cause == engine.ErrClosed || w.isDueToShutdown(err)):
		return queue.Ack{Type: queue.Return, DelayMillis: outcome.DelayMillis}
	case outcome.Type == queue.Release && errors.Is(err, storetype.ErrDiskFull): // not the job's fault
		w.mu.Lock()
		defer w.mu.Unlock()
		j.diskFull = true
		return w.excuseLocked(j, outcome, diskFullDelay)
	case outcome.Type == queue.Release && w.set.o.Clustered && errors.Is(err, storetype.ErrFailed), // another node can run it
		w.isOutage(outcome, err):
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.excuseLocked(j, outcome, 0)
	}
	return outcome
}

// isOutage reports whether a job has failed because the Log was unavailable, as while its server restarts. Reject
// remains the program's decision.
func (w *Worker) isOutage(outcome queue.Ack, err error) bool {
	return outcome.Type == queue.Release && w.set.o.Updates.IsOutage(err) && !IsPermanent(err)
}

// isDueToShutdown reports whether a call has failed because the program is stopping. Before the call's own
// context is canceled, the function may use that of Work, or something that has already been closed.
func (w *Worker) isDueToShutdown(err error) bool {
	ended := w.work.Err()
	if ended != nil && (errors.Is(err, ended) || errors.Is(err, context.Cause(w.work))) {
		return true
	}
	return (ended != nil || w.stopped.Err() != nil) && (errors.Is(err, context.Canceled) || errors.Is(err, engine.ErrClosed))
}

func (w *Worker) endCallLocked(j *Job, outcome queue.Ack) {
	delete(w.calls, j)
	if j.cause != nil {
		w.canceled[j.id()]--
		if w.canceled[j.id()] == 0 {
			delete(w.canceled, j.id())
		}
	}
	if j.overdue {
		w.overdue--
		w.set.overdue.Add(-1)
	}
	w.finished++
	w.recent, w.recentTime = w.recent+1, w.recentTime+w.now().Sub(j.since)
	w.finishLocked(j, outcome, nil)
}

// interruptLocked cancels the context of a job's call, if it has one that is not canceled yet.
func (w *Worker) interruptLocked(j *Job, cause error) {
	if _, running := w.calls[j]; !running || j.cause != nil {
		return
	}
	j.cause, j.canceledAt = cause, w.now()
	w.canceled[j.id()]++
	if cause != errJobTimeout || !w.hasDeadlines() { // otherwise the error must be context.DeadlineExceeded
		j.ctx.cancel(cause)
	}
	if errors.Is(cause, update.ErrLockLost) {
		w.reportLocked(&w.failures, j, cause.Error())
	}
}

// checkCallsLocked times out the calls whose job is already finished, and replaces the goroutines of those
// that have become overdue. It returns the time until its next call, at most next.
func (w *Worker) checkCallsLocked(now time.Time, next time.Duration) time.Duration {
	for j := range w.calls {
		if j.cause == nil {
			next = w.checkTimeoutLocked(j, now, next)
		}
		if j.cause == nil || j.overdue {
			continue
		}
		if left := overdueAfter - now.Sub(j.canceledAt); left > 0 {
			next = min(next, left)
			continue
		}
		j.overdue = true
		w.overdue++
		w.set.overdue.Add(1)
		w.startHandlersLocked()
		if w.overdue > w.goroutinesWantedLocked()-w.cfg.Workers {
			w.reportLocked(&w.stalls, j, j.cause.Error())
		} else {
			w.reportLocked(&w.overruns, j, j.cause.Error())
		}
	}
	return next
}

// awaitHandlers waits for the calls of Work, and interrupts them after the shutdown timeout.
func (w *Worker) awaitHandlers() {
	if d := w.cfg.ShutdownTimeout; d != topicconfig.Forever {
		defer time.AfterFunc(d, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			for j := range w.calls {
				w.interruptLocked(j, engine.ErrClosed)
			}
			base.Signal(w.interrupted)
		}).Stop()
	}
	w.handlers.Wait()
}
