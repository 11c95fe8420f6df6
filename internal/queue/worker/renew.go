package worker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// renewalsPerLock is how often a lock is renewed within its duration.
const renewalsPerLock = 3

// reclaimInterval limits the time between the renewals of a dialed Log's worker; see base.ReclaimTimeout.
const reclaimInterval = time.Second

// maintain renews locks and times out jobs, until no job is running any more. It never waits for a request.
func (w *Worker) maintain() {
	o := &w.set.o
	o.Labels.Set(goroutine.Queue)
	for {
		configsChanged := o.Configs.ResourceChanged(groupconfig.Resource(w.group))
		now, c := w.now(), w.queueConfig()
		w.configure(&c)
		sick, hung, judged := o.Queues.Sickness()
		if hung && !c.OrderByKey {
			w.returnBlocked(now)
		}
		delay := w.renew(now, c.LockDuration/renewalsPerLock)
		if sick {
			delay = min(delay, blockedAfter)
		}
		if strings.HasPrefix(w.member.ID, sharetype.ReclaimingPrefix) {
			delay = min(delay, reclaimInterval)
		}
		timer := o.Clock.NewTimer(delay)
		if leapt := w.now().Sub(now); leapt > time.Second { // a test's clock
			timer.Reset(delay - leapt)
		}
		select {
		case <-timer.C():
		case <-configsChanged:
		case <-judged:
		case <-w.interrupted:
		case <-w.drained:
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// blockedAfter is how long a job may run on a node whose disk hangs.
const blockedAfter = 4 * time.Second

// returnBlocked gives up the calls that may be waiting for a hung disk. Their locks would otherwise be renewed until the
// job timeout. Other symptoms end no job, because the job may be their cause, and would then finish on no node.
func (w *Worker) returnBlocked(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for j := range w.calls {
		if now.Sub(j.since) >= blockedAfter && w.finishLocked(j, queue.Ack{Type: queue.Return}, nil) {
			w.interruptLocked(j, fmt.Errorf("%w: the node's disk hangs", lockLost(j)))
		}
	}
}

// configure follows the queue's settings.
func (w *Worker) configure(c *queueadmin.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := w.paused != c.Paused
	w.paused, w.singleAttempt, w.ordered = c.Paused, c.MaxAttempts == 1, c.OrderByKey
	if changed {
		w.hasReadyLocked()
		w.scheduleLocked()
	}
}

// errJobTimeout is the error of an attempt that exceeded Config.JobTimeout.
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
	next = interval
	if w.cfg.JobTimeout != topicconfig.Forever {
		next = min(next, w.cfg.JobTimeout)
	}
	for _, j := range slices.Clone(w.running) {
		next = w.checkTimeoutLocked(j, now, next)
		if j.done {
			continue
		}
		if locked := j.expires.Sub(now); w.lease > 0 && locked > 0 {
			next = min(next, locked)
		} else if w.lease > 0 {
			w.interruptLocked(j, lockLost(j)) // if the lock has survived, the job keeps it until its function returns
		}
		if !j.renewing { // otherwise they would pile up behind a request that waits for a server
			j.renewing = true
			j.source.sendLocked(j.ack(queue.Renew), ackWaiter{renewed: j})
		}
	}
	return w.checkCallsLocked(now, next)
}

// checkTimeoutLocked times out a job that has run for too long. It returns the time until that, at most next.
func (w *Worker) checkTimeoutLocked(j *Job, now time.Time, next time.Duration) time.Duration {
	if w.cfg.JobTimeout == topicconfig.Forever {
		return next
	}
	if left := w.cfg.JobTimeout - max(0, now.Sub(j.since)); left > 0 {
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
	w.set.timedOut.Add(1)
	if j.cause == engine.ErrClosed {
		w.finishLocked(j, queue.Ack{Type: queue.Return}, nil)
	} else {
		w.finishLocked(j, AckOf(errJobTimeout), nil)
	}
	w.interruptLocked(j, errJobTimeout)
}
