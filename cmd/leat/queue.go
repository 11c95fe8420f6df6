package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

// queueCommand returns the command "leat queue".
//
// On other Kafka brokers, a queue is a share group. There, use "queue config" for settings, and "queue
// list" or "queue describe" for job counts.
func (a *app) queueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "queue",
		Aliases: []string{"queues"},
		Short:   "Inspect and operate queues (share groups), their jobs, and schedules",
	}
	cmd.AddCommand(a.queueListCommand(), a.queueDescribeCommand(), a.queueJobsCommand(), a.queueRunCommand(), a.queueRescheduleCommand(),
		a.queueCancelCommand(), a.queueDiscardCommand(), a.queueRedriveCommand(), a.queuePauseCommand(true), a.queuePauseCommand(false), a.queueConfigCommand(),
		a.queueDetachCommand(), a.queueDeleteCommand(), a.scheduleCommand())
	return cmd
}

func (a *app) queueListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List queues with their number of unfinished jobs",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		names, failed := queueNames(ctx, client)
		if failed != nil && len(names) == 0 {
			return failed
		}
		queues := adminclient.DescribeQueues(ctx, client, names)
		a.warn(adminclient.AskVisibility(ctx, client).Groups)
		return errors.Join(failed, queueFaults(queues), a.Print(queues, func(w io.Writer) {
			row(w, "QUEUE", "DEPTH", "IN FLIGHT", "DELAYED", "DEAD LETTERS", "OLDEST", "RETRYING", "SCHEDULED", "WORKERS", "PAUSED")
			for _, q := range queues {
				row(w, q.Name, knownCount(q.Depth), knownCount(q.InFlight), knownCount(q.Delayed), knownCount(q.DeadLetters), oldestAge(&q.QueueCounts),
					knownCount(q.Retrying), knownCount(q.Scheduled), knownCount(q.Workers), pausedCell(q))
			}
			for _, q := range queues {
				writeUnknown(w, q)
			}
			writeIncomplete(w, failed)
		}))
	})
	return cmd
}

// queueFaults returns an error if a fault has left values of the queues unknown.
func queueFaults(queues []*adminclient.Queue) error {
	var errs []error
	for _, q := range queues {
		errs = append(errs, annotate(q.Failed, "", "queue %q", q.Name))
	}
	return errors.Join(errs...)
}

// queueNames returns the names of all share groups, sorted. With an error, some may be missing.
func queueNames(ctx context.Context, client *kgo.Client) (names []string, err error) {
	groups, err := awaitGroups(ctx, client, nil)
	for _, g := range groups {
		if g.ProtocolType == adminclient.ShareGroup {
			names = append(names, g.Group)
		}
	}
	return names, err
}

func (a *app) queueDescribeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "describe QUEUE...",
		Short:             "Show the unfinished jobs of queues by partition and state",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		queues, failed := describeQueues(ctx, client, names)
		if len(queues) == 0 {
			return failed
		}
		return errors.Join(failed, queueFaults(queues), a.Print(queues, func(w io.Writer) {
			for i, q := range queues {
				if i > 0 {
					fmt.Fprintln(w)
				}
				writeQueue(w, q)
			}
		}))
	})
	return cmd
}

// describeQueues returns the queues that exist and could be described, and an error for the others.
func describeQueues(ctx context.Context, client *kgo.Client, names []string) (queues []*adminclient.Queue, err error) {
	var errs []error
	for _, q := range adminclient.DescribeQueues(ctx, client, names) {
		err := q.Err
		if err == nil && len(q.Partitions) == 0 {
			var groups kadm.DescribedShareGroups
			groups, err = kadm.NewClient(client).DescribeShareGroups(ctx, q.Name)
			err = cmp.Or(err, groups[q.Name].Err, missingResults("group", []string{q.Name}, groups))
		}
		switch {
		case err == nil:
			queues = append(queues, q)
		case errors.Is(err, kerr.GroupIDNotFound):
			errs = append(errs, cli.Hintf(annotate(err, "", "queue %q", q.Name), `"leat queue list" shows the queues`))
		default:
			errs = append(errs, annotate(err, "", "queue %q", q.Name))
		}
	}
	return queues, errors.Join(errs...)
}

func writeQueue(w io.Writer, q *adminclient.Queue) {
	fmt.Fprintf(w, "%s: depth %s, dead letters %s", cli.Printable(q.Name), knownCount(q.Depth), knownCount(q.DeadLetters))
	if q.DeadLetterTopic != "" {
		fmt.Fprintf(w, " (topic %s)", cli.Printable(q.DeadLetterTopic))
	}
	if q.Dead > 0 {
		fmt.Fprintf(w, ", %d dead and not yet moved", q.Dead)
	}
	fmt.Fprintf(w, ", workers %s", knownCount(q.Workers))
	if q.Paused {
		fmt.Fprint(w, ", paused")
	}
	fmt.Fprintln(w)
	if len(q.Partitions) > 0 {
		fmt.Fprintln(w)
		row(w, "TOPIC", "PARTITION", "START", "DEPTH", "READY", "IN FLIGHT", "DELAYED", "BLOCKED", "DEAD", "OLDEST", "RETRYING", "SCHEDULED")
	}
	for i := range q.Partitions {
		p := &q.Partitions[i]
		row(w, p.Topic, p.Partition, knownCount(p.Start), knownCount(p.Depth), knownCount(p.Ready), knownCount(p.InFlight),
			knownCount(p.Delayed), knownCount(p.Blocked), knownCount(p.Dead), oldestAge(&p.QueueCounts), knownCount(p.Retrying), knownCount(p.Scheduled))
	}
	writeUnknown(w, q)
}

func writeUnknown(w io.Writer, q *adminclient.Queue) {
	for _, reason := range q.Unknown {
		fmt.Fprintf(w, "unknown: queue %q: %s\n", q.Name, cli.Escape(reason, ""))
	}
}

func pausedCell(q *adminclient.Queue) string {
	switch {
	case !q.FromLeat():
		return "-"
	case q.Paused:
		return "yes"
	}
	return "no"
}

// knownCount formats n, or "-" if it is negative.
func knownCount(n int64) string {
	if n < 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

func oldestAge(c *adminclient.QueueCounts) string {
	switch {
	case c.OldestSeconds < 0:
		return "-"
	case c.Ready == 0:
		return "none"
	}
	return (time.Duration(c.OldestSeconds) * time.Second).String()
}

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
			"so run the command again after an error or a timeout. The dead letter topic keeps its records.\n" +
			"A dead letter that cannot be sent stays, and the command fails with the reason after it has sent the others.\n" +
			"To redrive a single job, or those with a key, use \"leat queue run\".",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.RunE = a.withPatientClient(a.redrive)
	return cmd
}

// withPatientClient is withClient for requests without a timeout field, on which kgo would give up after 10 s.
func (a *app) withPatientClient(f func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.withPatientConnection(func(ctx context.Context, client *kgo.Client, args []string) error {
		return a.within(ctx, func(ctx context.Context) error { return f(ctx, client, args) })
	})
}

// withPatientConnection is withPatientClient for a command that applies --timeout to each of its steps.
func (a *app) withPatientConnection(f func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.runE(func(ctx context.Context, args []string) error {
		a.client.failSilent, a.client.shun = true, a.client.timeout
		client, err := a.connect(ctx, kgo.RequestTimeoutOverhead(min(max(a.client.timeout, time.Second), responseWaitMax)))
		if err != nil {
			return err
		}
		defer client.Close()
		return f(ctx, client, args)
	})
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
	return errors.Join(append(errs, a.Print(done, func(w io.Writer) {
		for _, q := range done {
			fmt.Fprintf(w, "redrove %d jobs of %s\n", q.Redriven, cli.Printable(q.Queue))
		}
	}))...)
}
