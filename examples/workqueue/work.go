package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/leatlog/leat"
)

const (
	maxAttempts   = 3
	attemptHeader = "attempt" // number of previous attempts, in decimal
	reasonHeader  = "reason"
)

// work tracks the outcomes of jobs.
type work struct {
	mu      sync.Mutex
	done    map[string]int // number of successes per job
	dead    int
	retried int
	enough  int
	stop    context.CancelFunc // called when enough jobs are finished
}

func newWork() *work { return &work{done: make(map[string]int)} }

// until runs workers until a total of n jobs are finished or ctx is done.
func (w *work) until(ctx context.Context, log *leat.Log, n int) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	w.mu.Lock()
	w.enough, w.stop = n, stop
	w.mu.Unlock()

	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			defer stop() // a failing worker stops the others
			errs[i] = w.worker(running, log)
		})
	}
	wg.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

// worker processes jobs until ctx is done.
func (w *work) worker(ctx context.Context, log *leat.Log) (err error) {
	p, err := log.NewProducer()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	g, err := log.JoinGroup(ctx, groupName, []string{jobsTopic})
	if err != nil {
		if ctx.Err() != nil {
			return nil // stopped before joining
		}
		return err
	}
	// Close commits the marked offsets, then leaves the group.
	defer func() { err = errors.Join(err, g.Close()) }()
	for job, err := range g.Records(ctx) {
		if ctx.Err() != nil {
			return nil // this job was neither started nor marked
		}
		if err != nil {
			return err
		}
		if err := w.process(p, &job); err != nil {
			return err
		}
		g.Mark(job)
	}
	return nil
}

// process runs a job and waits until its outcome is durable. It cannot be interrupted.
func (w *work) process(p *leat.Producer, job *leat.Record) error {
	attempt := 1
	for _, h := range job.Headers {
		if h.Key == attemptHeader {
			before, err := strconv.Atoi(string(h.Value))
			if err != nil {
				return fmt.Errorf("job %s: header %q: %w", job.Key, attemptHeader, err)
			}
			attempt = before + 1
		}
	}
	failure := do(job, attempt)
	if failure == nil {
		w.update(func() { w.done[string(job.Key)]++ })
		return nil
	}
	next := leat.Record{Topic: jobsTopic, Key: job.Key, Value: job.Value,
		Headers: []leat.Header{{Key: attemptHeader, Value: strconv.AppendInt(nil, int64(attempt), 10)}}}
	if attempt == maxAttempts {
		next.Topic = deadTopic
		next.Headers = append(next.Headers, leat.Header{Key: reasonHeader, Value: []byte(failure.Error())})
	}
	if _, err := p.ProduceSync(context.Background(), next); err != nil {
		return fmt.Errorf("producing job %s to topic %s: %w", job.Key, next.Topic, err)
	}
	w.update(func() {
		if next.Topic == deadTopic {
			w.dead++
		} else {
			w.retried++
		}
	})
	return nil
}

// do simulates the work. Some jobs fail on the first attempt, and some always fail.
func do(job *leat.Record, attempt int) error {
	id, err := strconv.Atoi(string(job.Key))
	switch {
	case err != nil:
		return err
	case id%50 == 7:
		return errors.New("permanent failure")
	case id%10 == 3 && attempt == 1:
		return errors.New("transient failure")
	}
	return nil
}

// update calls count under the lock, and stops the workers once enough jobs are finished.
func (w *work) update(count func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count()
	if len(w.done)+w.dead >= w.enough {
		w.stop()
	}
}

// finished returns the number of jobs that completed or were dead-lettered.
func (w *work) finished() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.done) + w.dead
}

// check verifies that every job had the expected outcome.
func (w *work) check(dead map[string]int) error {
	for id := range jobs {
		key := strconv.Itoa(id)
		done, died := 1, 0
		if id%50 == 7 {
			done, died = 0, 1
		}
		if w.done[key] != done || dead[key] != died {
			return fmt.Errorf("job %s completed %d times and was dead-lettered %d times, want %d and %d", key, w.done[key], dead[key], done, died)
		}
	}
	return nil
}
