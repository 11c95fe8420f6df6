// Workqueue runs jobs from a queue, with retries, dead letters and a redrive.
//
//	go run ./examples/workqueue
//
// Some jobs fail once and are retried. Others fail until the program has "fixed their bug": they become
// dead letters, and are then redriven. Each job is acknowledged in the transaction that stores its
// receipt, so it gets exactly one. The program exits with status 1 if a receipt is missing or repeated.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"time"

	"github.com/leatlog/leat"
)

const jobs = 600

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "workqueue:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	log, err := leat.Open(ctx, leat.Config{InMemory: true, AutoCreateTopics: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	// The retention deletes finished jobs, and waits for the others.
	if _, err := log.CreateTopic(ctx, "mails", leat.TopicConfig{Retention: 24 * time.Hour}); err != nil {
		return err
	}
	p, err := log.NewProducer()
	if err != nil {
		return err
	}
	for id := range jobs {
		p.Produce(ctx, leat.Record{Topic: "mails", Value: []byte(strconv.Itoa(id))}, nil)
	}
	if err := p.Close(); err != nil {
		return err
	}
	err = log.AlterQueue(ctx, "mailer", func(c *leat.QueueConfig) { c.MaxAttempts, c.Backoff = 3, 10*time.Millisecond })
	if err != nil {
		return err
	}

	if err := drain(ctx, log, false); err != nil {
		return err
	}
	dead, err := log.Redrive(ctx, "mailer")
	if err != nil {
		return err
	}
	if err := drain(ctx, log, true); err != nil {
		return err
	}
	fmt.Printf("workqueue: jobs=%d failed attempts=%d redriven=%d\n", jobs, log.Metrics().Queues.Failed, dead)
	return verify(ctx, log)
}

// drain works until the queue is empty. A service would call Work once, and never stop it.
func drain(ctx context.Context, log *leat.Log, fixed bool) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	work := func() error {
		return log.Work(ctx, "mailer", []string{"mails"}, func(ctx context.Context, j *leat.Job) error {
			switch id, err := strconv.Atoi(string(j.Value)); {
			case err != nil:
				return leat.Reject(err) // no retry can help
			case id%50 == 7 && !fixed:
				return errors.New("template is missing")
			case id%10 == 3 && j.Attempt == 1:
				return errors.New("mailbox is busy")
			}
			return log.Update(ctx, func(tx *leat.Tx) error {
				return errors.Join(tx.Produce(leat.Record{Topic: "receipts", Value: j.Value}), tx.Ack(j))
			})
		})
	}
	go func() { ended <- log.KeepRunning(ctx, work) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(10 * time.Millisecond):
		}
		q, err := log.DescribeQueue(ctx, "mailer")
		if err != nil || len(q.Partitions) > 0 && q.QueueCounts == (leat.QueueCounts{}) {
			stop()
			if ended := <-ended; ended != context.Canceled {
				return errors.Join(err, ended)
			}
			return err
		}
	}
}

func verify(ctx context.Context, log *leat.Log) error {
	c, err := log.NewConsumer(leat.Assign("receipts"))
	if err != nil {
		return err
	}
	defer c.Close()
	receipts := make(map[string]int)
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		receipts[string(r.Value)]++
	}
	for id := range jobs {
		if n := receipts[strconv.Itoa(id)]; n != 1 {
			return fmt.Errorf("job %d has %d receipts", id, n)
		}
	}
	return nil
}
