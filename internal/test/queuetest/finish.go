package queuetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

// pollInterval is the pause between two attempts of drain.
const pollInterval = 250 * time.Millisecond

// Report counts what a check has covered.
type Report struct{ Jobs, Deliveries, Confirmed, Effects, Dead, ShareConsumed, Redriven int }

// Finish runs the remaining jobs and checks the history. All other calls must have returned. It reports a
// violation only when ctx is done.
func (w *Workload) Finish(ctx context.Context, l *leat.Log) (r Report, err error) {
	w.mu.Lock()
	w.draining = true
	w.mu.Unlock()
	err = drain(ctx, l, func(ctx context.Context) error { return w.Work(ctx, l, func() {}) }, func(left remains) (err error) {
		r, err = w.check(left)
		return err
	})
	return r, err
}

// drain calls work until the queue is empty and check passes, or ctx is done. A transaction becomes visible in
// one partition after another, so a failed check is repeated.
func drain(ctx context.Context, l *leat.Log, work func(context.Context) error, check func(remains) error) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	pause := func() bool {
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
		return ctx.Err() == nil
	}
	wg.Go(func() {
		for ok := true; ok; ok = pause() {
			_ = work(ctx) // a lasting failure leaves jobs in the queue
		}
	})
	for err = context.DeadlineExceeded; err != nil && pause(); {
		left, failed := readRemains(ctx, l)
		if failed == nil {
			left.redriven, failed = checkRedrives(ctx, l)
		}
		if failed == nil {
			err = check(left)
		} else if ctx.Err() == nil {
			err = failed
		}
	}
	return err
}

func (w *Workload) check(left remains) (Report, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := Report{Jobs: len(w.jobs), Effects: len(left.effects), Dead: len(left.dead), ShareConsumed: w.shared, Redriven: left.redriven}
	for _, j := range w.jobs {
		for _, d := range j.deliveries {
			r.Deliveries++
			if d.result == confirmed {
				r.Confirmed++
			}
		}
	}
	return r, errors.Join(w.foreign, check(w.jobs, left))
}

// readRemains reads the effects and the dead letters. It fails unless the queue is empty.
func readRemains(ctx context.Context, l *leat.Log) (remains, error) {
	left := remains{effects: make(map[int][]int), dead: make(map[int][]int)}
	info, err := l.DescribeQueue(ctx, Group)
	if err != nil {
		return left, err
	}
	info.Oldest = (time.Time{})
	if info.QueueCounts != (leat.QueueCounts{}) {
		return left, fmt.Errorf("the queue is not empty: %+v", info.QueueCounts)
	}
	err = eachRecord(ctx, l, effectsTable, func(id int, r leat.Record) error {
		left.effects[id], err = numbers(r.Value) // the last record is the row
		return err
	})
	if err != nil {
		return left, err
	}
	err = eachRecord(ctx, l, deadTopic, func(id int, r leat.Record) error {
		for _, h := range r.Headers {
			if h.Key == "__dlq.errors.delivery.count" {
				attempts, err := numbers(h.Value)
				left.dead[id] = append(left.dead[id], attempts...)
				return err
			}
		}
		return fmt.Errorf("the dead letter of job %d has no delivery count", id)
	})
	if errors.Is(err, leat.ErrUnknownTopic) { // no job has died
		err = nil
	}
	return left, err
}

// eachRecord calls fn for the committed records of a topic, with the job that each is about.
func eachRecord(ctx context.Context, l *leat.Log, topic string, fn func(id int, r leat.Record) error) error {
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	if err != nil {
		return err
	}
	defer c.Close()
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		name := r.Value
		if topic == effectsTable {
			name = r.Key
		}
		id, err := strconv.Atoi(string(name))
		if err == nil {
			err = fn(id, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func numbers(text []byte) (all []int, err error) {
	for field := range strings.FieldsSeq(string(text)) {
		n, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		all = append(all, n)
	}
	return all, nil
}
