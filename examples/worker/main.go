// Worker moves the tutorial's mailer to a second process, by changing Open to Dial.
//
//	go run ./examples/worker
//
// The service opens the directory, stores two mails, and starts this program again as the worker. It exits with
// status 1 unless the worker has finished both jobs.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"time"

	"github.com/leatlog/leat"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	run := service
	if len(os.Args) == 2 {
		run = func(ctx context.Context) error { return worker(ctx, os.Args[1]) }
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

func openMails(ctx context.Context, log *leat.Log) (*leat.TypedTopic[string, string], error) {
	return leat.OpenTopic(ctx, log, "mails", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Retention: 24 * time.Hour})
}

// worker is the tutorial's code, except for its first call.
func worker(ctx context.Context, dir string) (err error) {
	log, err := leat.Dial(ctx, leat.DialConfig{Dir: dir}) // instead of leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	mails, err := openMails(ctx, log)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	send := func(ctx context.Context, job *leat.Job, mail leat.TypedRecord[string, string]) error {
		if mail.Key == "bob" && job.Attempt == 1 {
			fmt.Printf("to %s, attempt %d: failed\n", mail.Key, job.Attempt)
			return errors.New("mail server is busy")
		}
		fmt.Printf("to %s, attempt %d: %s\n", mail.Key, job.Attempt, mail.Value)
		if mail.Key == "bob" {
			stop() // a real worker would keep running
		}
		return nil
	}
	work := func() error { return mails.Work(running, "mailer", send, leat.WithWorkers(1)) }
	if err := log.KeepRunning(running, work); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func service(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "leat-worker-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	log, err := leat.Open(ctx, leat.Config{Dir: dir, Socket: leat.UnixSocket()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	mails, err := openMails(ctx, log)
	if err != nil {
		return err
	}
	for _, mail := range [][2]string{{"ada", "Your lamps have shipped"}, {"bob", "Your desk has shipped"}} {
		if _, err := mails.Produce(ctx, mail[0], mail[1]); err != nil {
			return err
		}
	}

	second := exec.CommandContext(ctx, os.Args[0], dir)
	second.Stdout, second.Stderr = os.Stdout, os.Stderr
	if err := second.Run(); err != nil {
		return err
	}
	if done := log.Metrics().Queues.Acknowledged; done != 2 {
		return fmt.Errorf("%d of 2 jobs are finished", done)
	}
	fmt.Println("the second process has finished both jobs")
	return nil
}
