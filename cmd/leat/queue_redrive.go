package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// redrivenQueue is a queue in the JSON output of queue redrive.
type redrivenQueue struct {
	Queue    string `json:"queue"`
	Redriven int    `json:"redriven"`
}

// responseWaitMax is the longest that kgo waits for a response.
const responseWaitMax = 15 * time.Minute

func (a *app) queueRedriveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "redrive QUEUE...",
		Short: "Send dead letters back to their queues",
		Long: "Send dead letters back to their queues, where they start again at attempt 1. Each is sent exactly once,\n" +
			"so run the command again after an error or a timeout. The dead letter topic keeps its records.",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.RunE = a.runE(func(ctx context.Context, names []string) error {
		// The request has no timeout field, so kgo would give up after 10 s.
		client, err := a.connect(ctx, kgo.RequestTimeoutOverhead(min(max(a.client.timeout, time.Second), responseWaitMax)))
		if err != nil {
			return err
		}
		defer client.Close()
		return a.within(ctx, func(ctx context.Context) error { return a.redrive(ctx, client, names) })
	})
	return cmd
}

func (a *app) redrive(ctx context.Context, client *kgo.Client, names []string) error {
	queues, err := describeQueues(ctx, client, names)
	done, errs := []redrivenQueue{}, []error{err}
	for _, q := range queues {
		jobs, err := q.Redrive(ctx, client)
		switch {
		case err == nil:
			done = append(done, redrivenQueue{q.Name, jobs})
		case jobs > 0:
			errs = append(errs, annotate(err, "", "queue %q, after %d jobs were redriven", q.Name, jobs))
		default:
			errs = append(errs, annotate(err, "", "queue %q", q.Name))
		}
	}
	return errors.Join(append(errs, a.print(done, func(w io.Writer) {
		for _, q := range done {
			fmt.Fprintf(w, "redrove %d jobs of %s\n", q.Redriven, printable(q.Queue))
		}
	}))...)
}
