package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// createdTopic is a topic in the JSON output of topic create.
type createdTopic struct {
	Name              string `json:"name"`
	Partitions        int32  `json:"partitions"`         // -1 if the broker does not report it
	ReplicationFactor int16  `json:"replication_factor"` // -1 if the broker does not report it
	Created           bool   `json:"created"`            // false if it already existed, or with --dry-run
}

func (a *app) topicCreateCommand() *cobra.Command {
	var partitions int32
	var replicationFactor int16
	var configs []string
	var ifNotExists, dryRun bool
	cmd := &cobra.Command{
		Use:   "create TOPIC...",
		Short: "Create topics",
		Example: "  leat topic create orders --partitions 6\n" +
			"  leat topic create settings --config cleanup.policy=compact --if-not-exists",
		Args: cobra.MinimumNArgs(1),
	}
	f := cmd.Flags()
	f.Int32VarP(&partitions, "partitions", "p", -1, "number of partitions; -1 is the broker default")
	f.Int16VarP(&replicationFactor, "replication-factor", "r", -1, "number of replicas; -1 is the broker default")
	f.StringArrayVarP(&configs, "config", "c", nil, "topic config as `property=value`, such as retention.ms=86400000; may be repeated")
	f.BoolVar(&ifNotExists, "if-not-exists", false, "succeed if a topic already exists")
	f.BoolVar(&dryRun, "dry-run", false, "validate the request without applying it")
	properties := make(map[string]*string)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if (partitions < 1 && partitions != -1) || (replicationFactor < 1 && replicationFactor != -1) {
			return usagef("--partitions and --replication-factor must be at least 1, or -1 for the broker default")
		}
		for _, c := range configs {
			name, value, err := property("config", c)
			if err != nil {
				return err
			}
			properties[name] = &value
		}
		return nil
	}
	cmd.RunE = a.withAdmin(func(ctx context.Context, adm *kadm.Client, topics []string) error {
		create := adm.CreateTopics
		if dryRun {
			create = adm.ValidateCreateTopics
		}
		results, err := create(ctx, partitions, replicationFactor, properties, topics...)
		if err != nil {
			return err
		}
		done := []createdTopic{}
		errs := []error{missingResults("topic", topics, results)}
		for _, r := range results.Sorted() {
			exists := errors.Is(r.Err, kerr.TopicAlreadyExists)
			if r.Err != nil && (!exists || !ifNotExists) {
				errs = append(errs, annotate(r.Err, r.ErrMessage, "topic %q", r.Topic))
				continue
			}
			t := createdTopic{r.Topic, -1, -1, !exists && !dryRun}
			if !exists && r.NumPartitions > 0 {
				t.Partitions, t.ReplicationFactor = r.NumPartitions, r.ReplicationFactor
			}
			done = append(done, t)
			if t.Created {
				awaitTopics(ctx, adm, []string{t.Name}, func(d kadm.TopicDetail) bool { return !errors.Is(d.Err, kerr.UnknownTopicOrPartition) })
			}
		}
		err = a.print(done, func(w io.Writer) {
			for _, t := range done {
				switch {
				case t.Created:
					row(w, "created "+t.Name)
				case dryRun:
					row(w, "would create "+t.Name)
				default:
					row(w, t.Name+" exists")
				}
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}

// ensureTopic returns the number of partitions of a topic. If create is set, it creates a missing
// topic.
func (a *app) ensureTopic(ctx context.Context, client *kgo.Client, topic string, create bool) (int, error) {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	adm := kadm.NewClient(client)
	details, err := adm.ListTopicsWithInternal(ctx, topic)
	if err != nil {
		return 0, err
	}
	d := details[topic]
	if !create || !errors.Is(d.Err, kerr.UnknownTopicOrPartition) {
		_, err := topicsOf(details, []string{topic})
		return len(d.Partitions), err
	}
	r, err := adm.CreateTopic(ctx, -1, -1, nil, topic)
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return 0, annotate(err, r.ErrMessage, "creating topic %q", topic)
	}
	for again := newPace(20); ; { // wait for the metadata to propagate
		details, err := adm.ListTopicsWithInternal(ctx, topic)
		if d := details[topic]; err == nil && d.Err == nil && len(d.Partitions) > 0 {
			return len(d.Partitions), nil
		}
		if again.wait(ctx) != nil {
			return 0, fmt.Errorf("topic %q was created, but is not in the metadata yet: %w", topic, context.Cause(ctx))
		}
	}
}
