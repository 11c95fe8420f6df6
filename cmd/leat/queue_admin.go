package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

func (a *app) queueConfigCommand() *cobra.Command {
	var set, remove []string
	cmd := &cobra.Command{
		Use:               "config QUEUE",
		Aliases:           []string{"alter"},
		Short:             "Show or change the settings of a queue",
		Example:           "  leat queue config mailer\n  leat queue config mailer --config share.delivery.count.limit=5",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.Flags().StringArrayVarP(&set, "config", "c", nil, "set `property=value`; may be repeated")
	cmd.Flags().StringArrayVar(&remove, "delete-config", nil, "reset a `property` to Kafka's default; may be repeated")
	changes := make(map[string]*string)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for _, name := range remove {
			changes[name] = nil
		}
		for _, s := range set {
			name, value, err := property("config", s)
			if err != nil {
				return err
			}
			changes[name] = &value
		}
		return nil
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		if len(changes) > 0 {
			return a.alterQueues(ctx, client, names, "altered", func(name string) error { return adminclient.AlterQueue(ctx, client, name, changes) })
		}
		if _, err := describeQueues(ctx, client, names); err != nil {
			return err
		}
		settings, err := adminclient.QueueSettings(ctx, client, names[0])
		if err != nil {
			return annotate(err, "", "queue %q", names[0])
		}
		return a.Print(cli.NonNil(settings), func(w io.Writer) {
			row(w, "PROPERTY", "VALUE", "SOURCE")
			for _, s := range settings {
				row(w, s.Name, s.Value, map[bool]string{true: "default", false: "queue"}[s.Default])
			}
		})
	})
	return cmd
}

func (a *app) queuePauseCommand(paused bool) *cobra.Command {
	cmd := &cobra.Command{Use: "resume QUEUE...", Short: "Resume paused queues", Args: cobra.MinimumNArgs(1), ValidArgsFunction: a.completeQueues}
	verb := "resumed"
	if paused {
		cmd.Use, cmd.Short, verb = "pause QUEUE...", "Stop delivering the jobs of queues; running jobs finish", "paused"
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		return a.alterQueues(ctx, client, names, verb, func(name string) error { return adminclient.PauseQueue(ctx, client, name, paused) })
	})
	return cmd
}

// alterQueues is changeEach for the queues that exist. Brokers would store the properties of any name.
func (a *app) alterQueues(ctx context.Context, client *kgo.Client, names []string, verb string, alter func(name string) error) error {
	return a.changeEach("queue", names, verb, func(name string) error {
		_, err := describeQueues(ctx, client, []string{name})
		if err == nil {
			err = annotate(withQueueHint(alter(name), name), "", "queue %q", name)
		}
		return err
	})
}

// changeEach calls change for each name of a kind of object, and prints those for which it has succeeded.
func (a *app) changeEach(kind string, names []string, verb string, change func(name string) error) error {
	done, errs := []map[string]any{}, []error{}
	for _, name := range names {
		err := change(name)
		errs = append(errs, err)
		if err == nil {
			done = append(done, map[string]any{kind: name, verb: true})
		}
	}
	return errors.Join(append(errs, a.Print(done, func(w io.Writer) {
		for _, d := range done {
			row(w, fmt.Sprint(verb, " ", d[kind]))
		}
	}))...)
}

func (a *app) queueDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "delete QUEUE...",
		Aliases:           []string{"rm"},
		Short:             "Delete queues with their progress, delayed jobs and settings",
		Long:              "Delete queues with their progress, delayed jobs and settings. Stop their workers first. The topics stay.",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		return a.changeEach("queue", names, "deleted", func(name string) error {
			_, err := a.change(ctx, client, &queueapi.Request{Op: queueapi.DeleteQueue, Group: name})
			return annotate(err, "", "queue %q", name)
		})
	})
	return cmd
}

func (a *app) queueDetachCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "detach QUEUE TOPIC...",
		Short: "Delete a queue's progress and unfinished jobs in topics",
		Long: "Delete a queue's progress and unfinished jobs in the given topics. Their retention then no longer waits for the queue.\n" +
			"Stop the queue's workers first. The records stay.",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: a.completeQueues,
	}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		args := cmd.Flags().Args() // a topic may have the queue's name
		return a.changeEach("topic", distinct(args[1:]), "detached", func(topic string) error {
			_, err := a.change(ctx, client, &queueapi.Request{Op: queueapi.DetachTopic, Group: args[0], Topic: topic})
			return annotate(err, "", "queue %q", args[0])
		})
	})
	return cmd
}
