package queuetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

var (
	errFailed  = errors.New("the workload fails this attempt")
	errIgnored = errors.New("the workload ignores this delivery")

	// finishWith holds the errors that stand for outcomes.
	finishWith = map[outcome]error{reject: leat.Reject(errFailed), fail: errFailed, retry: leat.RetryAfter(retryDelay, errFailed), snooze: leat.Snooze(retryDelay)}
)

// shift is the lifetime of one worker.
type shift struct {
	*Workload
	log     *leat.Log // nil for a share consumer
	started moment
	over    context.Context
	point   func()
}

// task is a delivery that a worker is handling.
type task struct {
	*delivery
	job   *leat.Job
	takes time.Duration
}

func (w *Workload) newShift(ctx context.Context, l *leat.Log, point func()) (*shift, context.CancelFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	over, cancel := context.WithTimeout(ctx, lifetimeMax/10+time.Duration(w.rand.Int64N(int64(lifetimeMax)*9/10)))
	return &shift{w, l, w.nowLocked(), over, point}, cancel
}

// Work runs jobs with Log.Work for a few seconds, and returns its error. It calls point, which may block,
// in the middle of each transaction.
func (w *Workload) Work(ctx context.Context, l *leat.Log, point func()) error {
	s, cancel := w.newShift(ctx, l, point)
	defer cancel()
	return l.Work(s.over, Group, []string{jobsTopic}, func(ctx context.Context, j *leat.Job) error {
		t, ok := s.see(j)
		if !ok {
			return errIgnored
		}
		s.run(ctx, t)
		if t.outcome == commit {
			return s.commit(ctx, t)
		}
		return finishWith[t.outcome]
	}, leat.WithWorkers(4), leat.WithJobTimeout(jobTimeout), leat.WithShutdownTimeout(retryDelay))
}

// Take is like Work, with a Worker that finishes several jobs at a time, even if they have timed out. It
// learns which outcomes are durable.
func (w *Workload) Take(ctx context.Context, l *leat.Log, point func()) (err error) {
	s, cancel := w.newShift(ctx, l, point)
	defer cancel()
	worker, err := l.NewWorker(s.over, Group, []string{jobsTopic}, leat.WithJobTimeout(jobTimeout))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, worker.Close()) }()
	for {
		jobs, err := worker.Take(s.over, 6)
		if err != nil {
			return err
		}
		batches := make(map[outcome][]task)
		for _, j := range jobs {
			if t, ok := s.see(j); ok {
				batches[t.outcome] = append(batches[t.outcome], t)
			}
		}
		var wg sync.WaitGroup
		for o, batch := range batches {
			wg.Go(func() {
				s.run(s.over, batch...)
				ctx, cancel := context.WithTimeout(ctx, callTimeout)
				defer cancel()
				if o == commit {
					_ = s.commit(ctx, batch...) // recorded; the jobs time out, or Close returns them
				} else {
					s.record(batch, worker.Finish(ctx, finishWith[o], jobsOf(batch)...))
				}
			})
		}
		wg.Wait()
	}
}

// see records a delivery and chooses its outcome. It reports false if the delivery does not count.
func (s *shift) see(got *leat.Job) (t task, ok bool) {
	if s.killed(s.log) {
		return t, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id, err := strconv.Atoi(string(got.Value))
	if err != nil || id < 0 || id >= len(s.jobs) || s.jobs[id].key != string(got.Key) {
		s.foreign = fmt.Errorf("delivered but never produced: %+v", got.Record)
		return t, false
	}
	j := s.jobs[id]
	t = task{job: got, delivery: &delivery{id: len(j.deliveries), offset: got.Offset, attempt: got.Attempt,
		started: s.started, seen: s.nowLocked(), outcome: j.success, result: unknown}}
	j.deliveries = append(j.deliveries, t.delivery)
	switch n := s.rand.IntN(200); {
	case id%32 == 0:
		t.outcome = fail // until it has no attempts left
	case s.draining:
	case n == 0: // outlasts its lock unless that is renewed, and may time out
		t.takes = lockDuration + time.Duration(s.rand.Int64N(int64(jobTimeout)))
	case n < 60:
		t.outcome = []outcome{reject, fail, retry, retry, snooze}[n%5]
	case n < 120:
		t.takes = time.Duration(n%10) * time.Millisecond
	}
	return t, true
}

// run spends the time that the tasks take, or less if ctx is done.
func (s *shift) run(ctx context.Context, tasks ...task) {
	for _, t := range tasks {
		select {
		case <-time.After(t.takes):
		case <-ctx.Done():
		}
		s.mu.Lock()
		t.decided = s.nowLocked()
		s.mu.Unlock()
	}
}

// commit acknowledges jobs in a transaction that appends each delivery's ID to its job's row.
func (s *shift) commit(ctx context.Context, tasks ...task) error {
	effects, err := s.log.Table(ctx, effectsTable)
	if err != nil {
		return err
	}
	err = s.log.Update(ctx, func(tx *leat.Tx) error {
		for _, t := range tasks {
			row, _, err := tx.Get(effects, t.job.Value)
			if err == nil {
				err = tx.Put(effects, t.job.Value, fmt.Appendf(nil, "%s %d", row, t.id))
			}
			if err != nil {
				return err
			}
		}
		s.point()
		return tx.Ack(jobsOf(tasks)...)
	})
	s.record(tasks, err)
	return err
}

// record records the result of sending the tasks' common outcome.
func (s *shift) record(tasks []task, err error) {
	res := s.resultOf(s.log, err, tasks[0].outcome == commit)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range tasks {
		t.result = res
	}
}

func jobsOf(tasks []task) (jobs []*leat.Job) {
	for _, t := range tasks {
		jobs = append(jobs, t.job)
	}
	return jobs
}
