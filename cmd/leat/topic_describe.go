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
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
)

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
		err := a.print(topics, func(w io.Writer) {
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
				Replicas: nonNil(p.Replicas), InSync: nonNil(p.ISR), Offline: nonNil(p.OfflineReplicas),
				LogStartOffset: start, HighWatermark: end,
			})
		}
		rc, err := configs.On(d.Topic, nil)
		if err != nil { // kadm reports a missing result as an unknown topic
			rc.Err = cmp.Or(configsErr, admin.ErrNoResult)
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
	fmt.Fprintf(w, "%s: %d partitions, id %s\n\n", printable(t.Name), len(t.Partitions), t.ID)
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
		if shown++; shown == 1 {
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
