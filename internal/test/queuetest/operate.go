package queuetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

// An operator's actions would excuse most violations in the history, so they have a third queue. Each of its jobs ends
// with a record in doneTopic, or by a cancellation.
const (
	operatedGroup = "operated"
	operatedTopic = "chores"
	doneTopic     = "chores-done"
	ticksTopic    = "ticks"
	scheduleName  = "seconds"
)

// chore is what clients know about a job of the third queue.
type chore struct {
	produced          result
	canceled, perhaps int // cancellations that were confirmed, or have an unknown outcome
}

// operated is the state of Operate, guarded by Workload.mu.
type operated struct {
	chores   []*chore
	declared time.Time // when the schedule was confirmed
}

// CreateOperated creates what Operate needs, and a schedule. It may be repeated after an error.
func (w *Workload) CreateOperated(ctx context.Context, l *leat.Log) error {
	for _, name := range []string{operatedTopic, doneTopic, ticksTopic} {
		if _, err := l.CreateTopic(ctx, name, leat.TopicConfig{Partitions: 2, Retention: leat.Forever}); err != nil && !errors.Is(err, leat.ErrTopicExists) {
			return err
		}
	}
	if err := errors.Join(createQueue(ctx, l, operatedGroup, operatedTopic), declare(ctx, l)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.declared = time.Now()
	return nil
}

func declare(ctx context.Context, l *leat.Log) error {
	return l.SetSchedule(ctx, leat.Schedule{Name: scheduleName, Every: time.Second, CatchUp: true, Topic: ticksTopic, Value: []byte("0")})
}

// Operate produces jobs for the third queue, and runs, reschedules and cancels listed jobs while a worker runs them. It
// also pauses the queue, and declares the schedule again.
func (w *Workload) Operate(ctx context.Context, l *leat.Log) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	if err := w.produceChores(ctx, l); err != nil {
		return err
	}
	working.Go(func() { _ = w.workOnChores(ctx, l, true) }) // always ends with an error
	paused := w.oneIn(5)
	err := errors.Join(declare(ctx, l), l.AlterQueue(ctx, operatedGroup, func(c *leat.QueueConfig) { c.Paused = paused }))
	jobs, _, failed := l.Jobs(ctx, operatedGroup, leat.JobQuery{Limit: 8})
	for _, j := range jobs {
		err = errors.Join(err, w.act(ctx, l, &j))
	}
	return errors.Join(err, failed)
}

func (w *Workload) produceChores(ctx context.Context, l *leat.Log) error {
	w.mu.Lock()
	first := len(w.chores)
	var records []leat.Record
	for id := first; id < first+4; id++ {
		r := leat.Record{Topic: operatedTopic, Key: []byte{byte(id / 2)}, Value: []byte(strconv.Itoa(id))}
		if id%3 == 0 {
			r.Headers = []leat.Header{leat.NotBefore(time.Now().Add(time.Hour))}
		}
		w.chores, records = append(w.chores, &chore{produced: unknown}), append(records, r)
	}
	w.mu.Unlock()
	err := l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(records...) })
	res := w.resultOf(l, err, true)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.chores[first:][:len(records)] {
		c.produced = res
	}
	return err
}

func (w *Workload) workOnChores(ctx context.Context, l *leat.Log, failures bool) error {
	return l.Work(ctx, operatedGroup, []string{operatedTopic}, func(ctx context.Context, j *leat.Job) error {
		if failures && w.oneIn(2) {
			return finishWith[[]outcome{reject, retry}[j.Offset%2]]
		}
		time.Sleep(time.Duration(j.Offset%8) * time.Millisecond)
		return l.Update(ctx, func(tx *leat.Tx) error {
			return errors.Join(tx.Produce(leat.Record{Topic: doneTopic, Value: j.Value}), tx.Ack(j))
		})
	}, leat.WithWorkers(2), leat.WithRateLimit(200, 4), leat.WithShutdownTimeout(retryDelay))
}

func (w *Workload) act(ctx context.Context, l *leat.Log, j *leat.JobInfo) error {
	id, err := strconv.Atoi(string(j.Value))
	switch {
	case err != nil:
		return err
	case w.oneIn(3):
		_, err = l.RescheduleJob(ctx, operatedGroup, j.JobID, time.Now().Add(retryDelay))
		return err
	case w.oneIn(2):
		_, err = l.RunJob(ctx, operatedGroup, j.JobID)
		return err
	}
	_, err = l.CancelJob(ctx, operatedGroup, j.JobID)
	res := w.resultOf(l, err, true)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch res {
	case confirmed:
		w.chores[id].canceled++
	case unknown:
		w.chores[id].perhaps++
	}
	return err
}

// FinishOperated runs the remaining jobs of the third queue, and checks that each has ended exactly once, and that the
// schedule has neither repeated nor skipped a tick. It then deletes the schedule, so that the replicas stop changing and can
// be compared. It returns the confirmed cancellations. All calls of Operate must have returned. It reports a violation only
// when ctx is done.
func (w *Workload) FinishOperated(ctx context.Context, l *leat.Log) (canceled int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	working.Go(func() { _ = w.workOnChores(ctx, l, false) }) // a failure leaves jobs in the queue
	for began := time.Now(); ; {
		failed := runAll(ctx, l)
		if failed == nil {
			canceled, failed = w.checkChores(ctx, l)
		}
		if failed == nil {
			failed = w.checkTicks(ctx, l, began)
		}
		if failed == nil {
			return canceled, l.DeleteSchedule(ctx, scheduleName)
		} else if ctx.Err() == nil || err == nil {
			err = failed
		}
		select {
		case <-ctx.Done():
			return canceled, err
		case <-time.After(pollInterval):
		}
	}
}

// runAll resumes the third queue and runs a page of its jobs. It fails unless the queue was empty.
func runAll(ctx context.Context, l *leat.Log) error {
	if err := l.AlterQueue(ctx, operatedGroup, func(c *leat.QueueConfig) { c.Paused = false }); err != nil {
		return err
	}
	jobs, next, err := l.Jobs(ctx, operatedGroup, leat.JobQuery{Limit: 1000})
	if err != nil || len(jobs) == 0 && next == "" {
		return err
	}
	for _, j := range jobs {
		_, failed := l.RunJob(ctx, operatedGroup, j.JobID)
		err = cmp.Or(err, failed)
	}
	return errors.Join(fmt.Errorf("the operated queue has %d jobs", len(jobs)), err)
}

func (w *Workload) checkChores(ctx context.Context, l *leat.Log) (canceled int, err error) {
	done := make(map[int]int)
	if err := eachRecord(ctx, l, doneTopic, func(id int, _ leat.Record) error { done[id]++; return nil }); err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, c := range w.chores {
		ends := done[id] + c.canceled
		canceled += c.canceled
		if ends > 1 || ends > 0 && c.produced == failed || ends+c.perhaps == 0 && c.produced == confirmed {
			return canceled, fmt.Errorf("operated job %d was done %d times: %+v", id, done[id], *c)
		}
	}
	return canceled, nil
}

func (w *Workload) checkTicks(ctx context.Context, l *leat.Log, until time.Time) error {
	ticks := make(map[int64]int)
	err := eachRecord(ctx, l, ticksTopic, func(_ int, r leat.Record) error {
		ticks[r.Tick().Unix()]++
		if ticks[r.Tick().Unix()] > 1 {
			return fmt.Errorf("tick %v was produced twice", r.Tick())
		}
		return nil
	})
	for second := w.declared.Unix() + 1; second <= until.Unix() && err == nil; second++ {
		if ticks[second] == 0 {
			err = fmt.Errorf("tick %v is missing", time.Unix(second, 0))
		}
	}
	return err
}
