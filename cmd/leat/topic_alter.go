package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

// alteredTopic is a topic in the JSON output of topic alter.
type alteredTopic struct {
	Name    string `json:"name"`
	Altered bool   `json:"altered"` // false with --dry-run
}

func (a *app) topicAlterCommand() *cobra.Command {
	var partitions int
	var set, remove []string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "alter TOPIC...",
		Short: "Change the configs of topics, or add partitions",
		Example: "  leat topic alter orders --config retention.ms=86400000 --delete-config max.message.bytes\n" +
			"  leat topic alter orders --partitions 12",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	f := cmd.Flags()
	f.IntVarP(&partitions, "partitions", "p", 0, "increase the partition count to this `number`; changes the mapping of keys to partitions")
	f.StringArrayVarP(&set, "config", "c", nil, "set `property=value`; may be repeated")
	f.StringArrayVar(&remove, "delete-config", nil, "reset a `property` to its default; may be repeated")
	f.BoolVar(&dryRun, "dry-run", false, "validate the request without applying it")
	var changes []kadm.AlterConfig
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if !f.Changed("partitions") && len(set)+len(remove) == 0 {
			return usagef("nothing to alter: use --partitions, --config or --delete-config")
		}
		for _, s := range set {
			name, value, err := property("config", s)
			if err != nil {
				return err
			}
			changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value})
		}
		for _, name := range remove {
			changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
		}
		return nil
	}
	cmd.RunE = a.withAdmin(func(ctx context.Context, adm *kadm.Client, topics []string) error {
		var failed error
		if len(changes) > 0 {
			if topics, failed = alterConfigs(ctx, adm, changes, dryRun, topics); len(topics) == 0 {
				return failed
			}
		}
		if f.Changed("partitions") {
			if err := addPartitions(ctx, adm, partitions, dryRun, topics); err != nil {
				if len(changes) > 0 && !dryRun {
					err = fmt.Errorf("the configs were altered, but %w", err)
				}
				return errors.Join(failed, err)
			}
		}
		done := []alteredTopic{}
		for _, t := range topics {
			done = append(done, alteredTopic{t, !dryRun})
		}
		err := a.print(done, func(w io.Writer) {
			for _, t := range done {
				if dryRun {
					row(w, "would alter "+t.Name)
				} else {
					row(w, "altered "+t.Name)
				}
			}
		})
		return errors.Join(failed, err)
	})
	return cmd
}

// alterConfigs returns the topics that it changed, and an error for the others.
func alterConfigs(ctx context.Context, adm *kadm.Client, changes []kadm.AlterConfig, dryRun bool, topics []string) (altered []string, err error) {
	alter := adm.AlterTopicConfigs
	if dryRun {
		alter = adm.ValidateAlterTopicConfigs
	}
	results, err := alter(ctx, changes, topics...)
	errs, returned := []error{err}, make(map[string]bool)
	for _, r := range results {
		returned[r.Name] = true
		if r.Err == nil {
			altered = append(altered, r.Name)
		}
		errs = append(errs, annotate(r.Err, r.ErrMessage, "configs of topic %q", r.Name))
	}
	if err == nil {
		errs = append(errs, missingResults("configs of topic", topics, returned))
	}
	return altered, errors.Join(errs...)
}

// addPartitions increases the partition count of topics to n.
func addPartitions(ctx context.Context, adm *kadm.Client, n int, dryRun bool, topics []string) error {
	details, err := adm.ListTopics(ctx, topics...)
	if err != nil {
		return err
	}
	found, err := topicsOf(details, topics)
	if err != nil {
		return err
	}
	for _, d := range found {
		if len(d.Partitions) >= n {
			return hintf(fmt.Errorf("topic %q has %d partitions and cannot be changed to %d", d.Topic, len(d.Partitions), n),
				"partitions can only be added")
		}
	}
	if dryRun {
		for _, d := range found {
			results, err := adm.ValidateCreatePartitions(ctx, n-len(d.Partitions), d.Topic)
			if err = partitionErrors(results, err, d.Topic); err != nil {
				return err
			}
		}
		return nil
	}
	results, err := adm.UpdatePartitions(ctx, n, topics...)
	if err = partitionErrors(results, err, topics...); err == nil {
		awaitTopics(ctx, adm, topics, func(d kadm.TopicDetail) bool { return d.Err != nil || len(d.Partitions) >= n })
	}
	return err
}

func partitionErrors(results kadm.CreatePartitionsResponses, err error, topics ...string) error {
	if err != nil {
		return err
	}
	errs := []error{missingResults("partitions of topic", topics, results)}
	for _, r := range results.Sorted() {
		errs = append(errs, annotate(r.Err, r.ErrMessage, "partitions of topic %q", r.Topic))
	}
	return errors.Join(errs...)
}
