package leat_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

func ExampleLog_Work() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	log := openExample(ctx, "mails")
	defer log.Close()
	produceExample(ctx, log, "mails", time.Now(), "ada@example.com")

	err := log.Work(ctx, "mailer", []string{"mails"}, func(_ context.Context, j *leat.Job) error {
		if j.Attempt == 1 {
			return leat.RetryAfter(time.Millisecond, errors.New("mailbox busy"))
		}
		fmt.Printf("sent to %s at attempt %d, after: %s\n", j.Value, j.Attempt, j.LastError)
		stop()
		return nil
	}, leat.WithWorkers(4))
	fmt.Println(err)
	// Output:
	// sent to ada@example.com at attempt 2, after: mailbox busy
	// context canceled
}

func ExampleWorker() {
	ctx := context.Background()
	log := openExample(ctx, "clicks")
	defer log.Close()
	produceExample(ctx, log, "clicks", time.Now(), "a", "b", "c")
	w, err := log.NewWorker(ctx, "warehouse", []string{"clicks"})
	must(err)
	defer w.Close() // returns unfinished jobs to the queue

	for loaded := 0; loaded < 3; {
		jobs, err := w.Take(ctx, 100) // blocks until there is at least one
		must(err)
		for _, j := range jobs {
			fmt.Println("loading", string(j.Value))
		}
		must(w.Finish(ctx, nil, jobs...)) // an error in place of nil would retry them
		loaded += len(jobs)
	}
	q, err := log.DescribeQueue(ctx, "warehouse")
	must(err)
	fmt.Println("ready:", q.Ready, "in flight:", q.InFlight)
	// Output:
	// loading a
	// loading b
	// loading c
	// ready: 0 in flight: 0
}

func ExampleTx_Ack() {
	ctx := context.Background()
	log := openExample(ctx, "orders", "invoices")
	defer log.Close()
	produceExample(ctx, log, "orders", time.Now(), "order 1")
	w, err := log.NewWorker(ctx, "billing", []string{"orders"})
	must(err)
	defer w.Close()
	jobs, err := w.Take(ctx, 1)
	must(err)

	invoice := func(tx *leat.Tx) error {
		if err := tx.Produce(leat.Record{Topic: "invoices", Value: jobs[0].Value}); err != nil {
			return err
		}
		return tx.Ack(jobs...)
	}
	fmt.Println(log.Update(ctx, invoice))
	fmt.Println(errors.Is(log.Update(ctx, invoice), leat.ErrLockLost)) // no second invoice
	// Output:
	// <nil>
	// true
}

func ExampleLog_SetSchedule() {
	ctx := context.Background()
	log := openExample(ctx, "reports")
	defer log.Close()

	// Each tick produces a record, which a queue on the topic runs as a job.
	must(log.SetSchedule(ctx, leat.Schedule{Name: "nightly", Cron: "30 2 * * *", Topic: "reports", Value: []byte("sales")}))

	schedules, err := log.Schedules(ctx)
	must(err)
	for _, s := range schedules {
		fmt.Println(s.Name, "ticks next at", s.Next.UTC().Format("15:04 MST"))
	}
	// Output: nightly ticks next at 02:30 UTC
}

func ExampleLog_Jobs() {
	ctx := context.Background()
	log := openExample(ctx, "mails")
	defer log.Close()
	produceExample(ctx, log, "mails", time.Now(), "ada@example.com")
	w, err := log.NewWorker(ctx, "mailer", []string{"mails"})
	must(err)
	defer w.Close()
	taken, err := w.Take(ctx, 1)
	must(err)
	must(w.Finish(ctx, leat.RetryAfter(time.Hour, errors.New("mailbox busy")), taken...))

	query := leat.JobQuery{State: leat.JobRetrying}
	for {
		jobs, next, err := log.Jobs(ctx, "mailer", query)
		must(err)
		for _, j := range jobs {
			fmt.Printf("%s failed at attempt %d: %s\n", j.Value, j.Attempts, j.LastError)
		}
		if next == "" {
			break
		}
		query.Page = next
	}
	// Output: ada@example.com failed at attempt 1: mailbox busy
}
