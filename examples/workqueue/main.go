// Workqueue distributes jobs to workers in a consumer group, with retries and a dead-letter topic.
//
//	go run ./examples/workqueue
//
// Jobs are records in a topic whose partitions the workers share. A worker marks a job once its
// outcome is durable. A failed job is appended to the queue again with its attempt count. After the
// third attempt, it goes to the dead-letter topic with the reason for the failure.
//
// On graceful shutdown, each worker finishes its current job, commits its marked offsets and leaves
// the group, so no job runs twice. The example does this halfway through to simulate a deployment:
// all workers stop and new ones take over. Ctrl-C shuts down the same way and exits.
//
// The program exits with status 1 unless every job either completed once or was dead-lettered.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"

	"github.com/leatlog/leat"
)

const (
	jobsTopic = "jobs"
	deadTopic = "jobs-dead"
	groupName = "workers"
	jobs      = 600
	workers   = 4
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "workqueue:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "leat-workqueue")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if err := enqueue(ctx, log); err != nil {
		return fmt.Errorf("enqueueing: %w", err)
	}

	w := newWork()
	if err := w.until(ctx, log, jobs/2); err != nil {
		return fmt.Errorf("first set of workers: %w", err)
	}
	fmt.Printf("workers stopped with %d of %d jobs finished\n", w.finished(), jobs)
	if err := w.until(ctx, log, jobs); err != nil {
		return fmt.Errorf("second set of workers: %w", err)
	}

	dead, err := deadLetters(ctx, log)
	if err != nil {
		return fmt.Errorf("reading dead letters: %w", err)
	}
	fmt.Printf("workqueue: jobs=%d done=%d dead=%d retried=%d\n", jobs, len(w.done), len(dead), w.retried)
	return w.check(dead)
}

// enqueue creates the topics and produces the jobs.
func enqueue(ctx context.Context, log *leat.Log) error {
	if _, err := log.CreateTopic(ctx, jobsTopic, leat.TopicConfig{Partitions: 8}); err != nil {
		return err
	}
	if _, err := log.CreateTopic(ctx, deadTopic, leat.TopicConfig{Retention: leat.Forever}); err != nil {
		return err
	}
	p, err := log.NewProducer()
	if err != nil {
		return err
	}
	for id := range jobs {
		p.Produce(ctx, leat.Record{Topic: jobsTopic, Key: []byte(strconv.Itoa(id)), Value: fmt.Append(nil, "job ", id)}, nil)
	}
	return p.Close()
}

// deadLetters returns how many times each job appears in the dead-letter topic.
func deadLetters(ctx context.Context, log *leat.Log) (map[string]int, error) {
	c, err := log.NewConsumer(leat.Assign(deadTopic))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	dead := make(map[string]int)
	for letter, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return nil, err
		}
		dead[string(letter.Key)]++
	}
	return dead, nil
}
