package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// topicCommand returns the command "leat topic".
//
// If a command fails for one of several topics, it prints the other results and exits with 1.
func (a *app) topicCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "topic",
		Aliases: []string{"topics"},
		Short:   "Create, list, describe, alter and delete topics",
	}
	cmd.AddCommand(a.topicCreateCommand(), a.topicListCommand(), a.topicDescribeCommand(), a.topicAlterCommand(), a.topicDeleteCommand())
	return cmd
}

// property splits the value of a flag into a property's name and its value.
func property(flag, s string) (name, value string, err error) {
	name, value, ok := strings.Cut(s, "=")
	if !ok || name == "" {
		return "", "", cli.Usagef("--%s %q must have the form property=value, such as retention.ms=86400000", flag, s)
	}
	return name, value, nil
}

// topicsOf returns the details of the named topics, or of all topics if names is empty. The error
// covers the missing topics.
func topicsOf(details kadm.TopicDetails, names []string) ([]kadm.TopicDetail, error) {
	if len(names) == 0 {
		return details.Sorted(), nil
	}
	var out []kadm.TopicDetail
	var errs []error
	for _, name := range names {
		d, ok := details[name]
		if !ok {
			d.Topic = name
		}
		if err := topicError(&d); err != nil {
			errs = append(errs, err)
			continue
		}
		out = append(out, d)
	}
	return out, errors.Join(errs...)
}

// awaitTopics waits until a change appears in the metadata, so that the next command sees it.
// Apache Kafka propagates metadata after it responds. If ctx is done first, the change has still
// been made.
func awaitTopics(ctx context.Context, adm *kadm.Client, names []string, changed func(kadm.TopicDetail) bool) {
	for again := newPace(20); ; {
		details, err := adm.ListTopicsWithInternal(ctx, names...)
		late := func(name string) bool { return !changed(details[name]) }
		if err != nil || !slices.ContainsFunc(names, late) || again.wait(ctx) != nil {
			return
		}
	}
}

// describedTopic is a topic in the JSON output of topic describe.
type describedTopic struct {
	Name       string               `json:"name"`
	ID         string               `json:"id"`
	Internal   bool                 `json:"internal"`
	Partitions []describedPartition `json:"partitions"`
	Configs    []describedConfig    `json:"configs"` // null if unknown
}

type describedPartition struct {
	Partition      int32   `json:"partition"`
	Leader         int32   `json:"leader"` // -1 if there is none
	LeaderEpoch    int32   `json:"leader_epoch"`
	Replicas       []int32 `json:"replicas"`
	InSync         []int32 `json:"in_sync"`
	Offline        []int32 `json:"offline"`
	LogStartOffset int64   `json:"log_start_offset"` // -1 if unknown
	HighWatermark  int64   `json:"high_watermark"`   // -1 if unknown
}

type describedConfig struct {
	Name      string  `json:"name"`
	Value     *string `json:"value"` // null if sensitive
	Source    string  `json:"source"`
	IsDefault bool    `json:"is_default"`
}

func (a *app) topicDescribeCommand() *cobra.Command {
	var allConfigs bool
	cmd := &cobra.Command{
		Use:               "describe TOPIC...",
		Short:             "Show partitions, leaders, replicas, offsets and configs of topics",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	cmd.Flags().BoolVar(&allConfigs, "all-configs", false, "also show properties with default values; --json always does")
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		topics, failed := describeTopics(ctx, client, names)
		if topics == nil {
			return failed
		}
		err := a.Print(topics, func(w io.Writer) {
			for i := range topics {
				if i > 0 {
					fmt.Fprintln(w)
				}
				topics[i].write(w, allConfigs)
			}
		})
		return errors.Join(failed, err)
	})
	return cmd
}

// describeTopics returns the topics that could be described, or nil if none could. The error covers
// the rest, and their unknown offsets and configs.
func describeTopics(ctx context.Context, client *kgo.Client, names []string) ([]describedTopic, error) {
	adm := kadm.NewClient(client)
	details, err := adm.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, err
	}
	found, missing := topicsOf(details, names)
	if len(found) == 0 {
		return nil, missing
	}
	names = nil
	leaders := make(map[base.TopicPartition]int32)
	for _, d := range found {
		names = append(names, d.Topic)
		for _, p := range d.Partitions {
			leaders[base.TopicPartition{Topic: d.Topic, Partition: p.Partition}] = p.Leader
		}
	}
	bounds := listBounds(ctx, client, leaders)
	configs, configsErr := adm.DescribeTopicConfigs(ctx, names...)
	var unknown unknownOffsets
	var out []describedTopic
	errs := []error{missing}
	for _, d := range found {
		t := describedTopic{Name: d.Topic, ID: leat.TopicID(d.ID).String(), Internal: d.IsInternal, Partitions: []describedPartition{}}
		for _, p := range d.Partitions.Sorted() {
			start, end, err := bounds.Of(base.TopicPartition{Topic: d.Topic, Partition: p.Partition})
			unknown.add(err)
			t.Partitions = append(t.Partitions, describedPartition{
				Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
				Replicas: cli.NonNil(p.Replicas), InSync: cli.NonNil(p.ISR), Offline: cli.NonNil(p.OfflineReplicas),
				LogStartOffset: start, HighWatermark: end,
			})
		}
		rc, err := configs.On(d.Topic, nil)
		if err != nil { // kadm reports a missing result as an unknown topic
			rc.Err = cmp.Or(configsErr, adminclient.ErrNoResult)
		}
		if err := rc.Err; err != nil {
			errs = append(errs, annotate(err, rc.ErrMessage, "configs of topic %q", d.Topic))
			out = append(out, t)
			continue
		}
		t.Configs = []describedConfig{}
		for _, c := range rc.Configs {
			t.Configs = append(t.Configs, describedConfig{c.Key, c.Value, c.Source.String(), c.Source == kmsg.ConfigSourceDefaultConfig})
		}
		slices.SortFunc(t.Configs, func(a, b describedConfig) int { return strings.Compare(a.Name, b.Name) })
		out = append(out, t)
	}
	return out, errors.Join(append(errs, unknown.err())...)
}

func (t *describedTopic) write(w io.Writer, allConfigs bool) {
	fmt.Fprintf(w, "%s: %d partitions, id %s\n\n", cli.Printable(t.Name), len(t.Partitions), t.ID)
	row(w, "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "LOG START", "HIGH WATERMARK")
	for _, p := range t.Partitions {
		leader := fmt.Sprint(p.Leader)
		if p.Leader < 0 {
			leader = "none"
		}
		row(w, p.Partition, leader, brokerIDs(p.Replicas), brokerIDs(p.InSync), formatOffset(p.LogStartOffset), formatOffset(p.HighWatermark))
	}
	if t.Configs == nil {
		fmt.Fprintln(w, "\nunknown: configs")
	}
	shown := 0
	for _, c := range t.Configs {
		if c.IsDefault && !allConfigs {
			continue
		}
		shown++
		if shown == 1 {
			fmt.Fprintln(w)
			row(w, "CONFIG", "VALUE", "SOURCE")
		}
		value := "(secret)"
		if c.Value != nil {
			value = *c.Value
		}
		row(w, c.Name, value, c.Source)
	}
}

// formatOffset formats an offset, or "-" if it is unknown (negative).
func formatOffset(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}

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
			return cli.Usagef("--partitions and --replication-factor must be at least 1, or -1 for the broker default")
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
		err = a.Print(done, func(w io.Writer) {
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
	f.BoolVar(&dryRun, "dry-run", false, "validate the request and show what it would delete, without applying it")
	var changes []kadm.AlterConfig
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if !f.Changed("partitions") && len(set)+len(remove) == 0 {
			return cli.Usagef("nothing to alter: use --partitions, --config or --delete-config")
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
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, topics []string) error {
		adm := kadm.NewClient(client)
		var failed error
		if len(changes) > 0 {
			topics, failed = alterConfigs(ctx, adm, changes, true, topics)
			a.announceConfigs(ctx, client, changes, topics)
			if !dryRun && len(topics) > 0 {
				var rejected error
				topics, rejected = alterConfigs(ctx, adm, changes, false, topics)
				failed = errors.Join(failed, rejected)
			}
			if len(topics) == 0 {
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
		err := a.Print(done, func(w io.Writer) {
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
			return cli.Hintf(fmt.Errorf("topic %q has %d partitions and cannot be changed to %d", d.Topic, len(d.Partitions), n),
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

// deletedTopic is a topic in the JSON output of topic delete.
type deletedTopic struct {
	Name    string `json:"name"`
	Deleted bool   `json:"deleted"` // false if it did not exist
}

func (a *app) topicDeleteCommand() *cobra.Command {
	var ifExists bool
	cmd := &cobra.Command{
		Use:               "delete TOPIC...",
		Aliases:           []string{"rm"},
		Short:             "Delete topics with all their records",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if a topic does not exist")
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, topics []string) error {
		a.announceSources(ctx, client, adminclient.SourceDeleted, topics)
		adm := kadm.NewClient(client)
		results, err := adm.DeleteTopics(ctx, topics...)
		if err != nil {
			return err
		}
		done := []deletedTopic{}
		errs := []error{missingResults("topic", topics, results)}
		for _, r := range results.Sorted() {
			missing := errors.Is(r.Err, kerr.UnknownTopicOrPartition)
			if r.Err != nil && (!missing || !ifExists) {
				errs = append(errs, annotate(r.Err, r.ErrMessage, "topic %q", r.Topic))
				continue
			}
			done = append(done, deletedTopic{r.Topic, !missing})
			awaitTopics(ctx, adm, []string{r.Topic}, func(d kadm.TopicDetail) bool { return d.Err != nil })
		}
		err = a.Print(done, func(w io.Writer) {
			for _, t := range done {
				if t.Deleted {
					row(w, "deleted "+t.Name)
				} else {
					row(w, t.Name+" does not exist")
				}
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}
