package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// resetGroup is the JSON output of group reset.
type resetGroup struct {
	Group      string           `json:"group"`
	Executed   bool             `json:"executed"`
	Partitions []resetPartition `json:"partitions"`
}

type resetPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Before    *int64 `json:"before"` // null if no offset is committed
	After     int64  `json:"after"`
}

// resetConfig holds the flags of group reset.
type resetConfig struct {
	topics           []string // name or name:0,1
	allTopics        bool
	earliest, latest bool
	offset, shift    int64
	reset            adminclient.Reset // derived from the flags
	time             string
	at               time.Time
	execute, dryRun  bool
}

func (a *app) groupResetCommand() *cobra.Command {
	var c resetConfig
	cmd := &cobra.Command{
		Use:   "reset GROUP",
		Short: "Reset the committed offsets of an empty group",
		Long: "Reset prints the new offsets for a group, and commits them with --execute. The group must have no\n" +
			"active members. Offsets that are out of range are clamped to the partition's range.",
		Example: "  leat group reset billing --topic orders --to-earliest\n" +
			"  leat group reset billing --all-topics --to-time 2h --execute\n" +
			"  leat group reset billing --topic orders:0,3 --shift-by -100 --execute",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeGroups,
	}
	f := cmd.Flags()
	f.StringArrayVar(&c.topics, "topic", nil, "`topic` or topic:partition,... to reset; may be repeated")
	f.BoolVar(&c.allTopics, "all-topics", false, "reset all partitions that have a committed offset")
	f.BoolVar(&c.earliest, "to-earliest", false, "reset to the log start offset")
	f.BoolVar(&c.latest, "to-latest", false, "reset to the end offset")
	f.Int64Var(&c.offset, "to-offset", 0, "reset to this `offset`")
	f.StringVar(&c.time, "to-time", "", "reset to the first record at or after this `time`: a duration ago, such as 2h, or RFC 3339")
	f.Int64Var(&c.shift, "shift-by", 0, "shift by this many `offsets`, backward if negative")
	f.BoolVar(&c.execute, "execute", false, "commit the offsets")
	f.BoolVar(&c.dryRun, "dry-run", false, "only print the offsets; the default without --execute")
	cmd.MarkFlagsMutuallyExclusive("to-earliest", "to-latest", "to-offset", "to-time", "shift-by")
	cmd.MarkFlagsMutuallyExclusive("topic", "all-topics")
	cmd.MarkFlagsMutuallyExclusive("execute", "dry-run")
	cmd.MarkFlagsOneRequired("to-earliest", "to-latest", "to-offset", "to-time", "shift-by")
	cmd.MarkFlagsOneRequired("topic", "all-topics")
	completeTopicFlag(cmd)
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		switch {
		case c.earliest:
			c.reset.Kind = adminclient.ToEarliest
		case c.latest:
			c.reset.Kind = adminclient.ToLatest
		case f.Changed("to-offset"):
			c.reset = adminclient.Reset{Kind: adminclient.ToOffset, N: c.offset}
		case f.Changed("shift-by"):
			c.reset = adminclient.Reset{Kind: adminclient.ShiftBy, N: c.shift}
		}
		if c.time != "" {
			c.at, err = parseTime(c.time, time.Now())
			if err != nil {
				return cli.Usagef("--to-time: %w", err)
			}
		}
		if c.offset < 0 {
			return cli.Usagef("--to-offset must not be negative")
		}
		_, err = c.chosen()
		return err
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, args []string) error {
		return a.groupReset(ctx, client, args[0], &c)
	})
	return cmd
}

// chosen returns the partitions listed in --topic, by topic. Nil means all partitions.
func (c *resetConfig) chosen() (map[string][]int32, error) {
	out := make(map[string][]int32)
	for _, t := range c.topics {
		topic, list, some := strings.Cut(t, ":")
		if !some {
			out[topic] = nil
			continue
		}
		for _, s := range settings.SplitList(list) {
			n, err := strconv.ParseInt(s, 10, 32)
			if err != nil || n < 0 {
				return nil, cli.Usagef("--topic %q must have the form topic or topic:partition,partition", t)
			}
			out[topic] = append(out[topic], int32(n))
		}
	}
	return out, nil
}

func (a *app) groupReset(ctx context.Context, client *kgo.Client, group string, c *resetConfig) error {
	if err := a.refuseAggregate(ctx, client, group); err != nil {
		return err
	}
	adm := kadm.NewClient(client)
	g, err := describeMembers(ctx, adm, group)
	switch {
	case errors.Is(err, kerr.GroupIDNotFound) && !c.allTopics: // the commit creates the group
	case err != nil:
		return err
	case len(g.Members) > 0:
		return cli.Hintf(fmt.Errorf("group %q has %d active members, which would ignore the new offsets", group, len(g.Members)),
			"stop the members first; see \"leat group describe %s\"", group)
	}
	commits, err := committed(ctx, client, group)
	if err != nil {
		return err
	}
	if c.allTopics {
		a.warn(annotate(adminclient.AskVisibility(ctx, client).CheckOffsets(ctx, client, group), "", "some offsets may not be reset"))
	}
	chosen, err := c.partitions(ctx, adm, commits)
	if err != nil {
		return err
	}
	r := resetGroup{Group: group, Executed: c.execute, Partitions: []resetPartition{}}
	if len(chosen) > 0 {
		r.Partitions, err = c.resolve(ctx, client, chosen, commits)
		if err != nil {
			return err
		}
	}
	if c.execute && len(r.Partitions) > 0 {
		var offsets kadm.Offsets
		for _, p := range r.Partitions {
			offsets.AddOffset(p.Topic, p.Partition, p.After, -1)
		}
		if err := adm.CommitAllOffsets(ctx, group, offsets); err != nil {
			return fmt.Errorf("committing offsets of group %q: %w", group, err)
		}
	}
	return a.Print(r, func(w io.Writer) {
		row(w, "TOPIC", "PARTITION", "BEFORE", "AFTER")
		for _, p := range r.Partitions {
			row(w, p.Topic, p.Partition, formatOptional(p.Before), p.After)
		}
		if !c.execute {
			fmt.Fprintln(w, "\nnothing was committed; use --execute to commit these offsets")
		}
	})
}

// refuseAggregate returns an error if a group elects the writer of an aggregate, whose table has the same name.
func (a *app) refuseAggregate(ctx context.Context, client *kgo.Client, group string) error {
	name, _ := aggregatestate.ParseTable(group)
	if name == "" {
		return nil
	}
	shapes, err := adminclient.TopicShapes(ctx, client, group, a.previewTime())
	if !shapes.Aggregate {
		return err
	}
	return cli.Hintf(fmt.Errorf("group %q runs the aggregate %q, which ignores the group's offsets", group, name),
		"to get past a record, deploy a corrected fold, or set AggregateConfig.Skip if the record cannot be decoded")
}

// partitions returns the partitions to reset, by topic.
func (c *resetConfig) partitions(ctx context.Context, adm *kadm.Client, commits kadm.OffsetResponses) (map[string][]int32, error) {
	out := make(map[string][]int32)
	if c.allTopics {
		commits.Each(func(o kadm.OffsetResponse) { out[o.Topic] = append(out[o.Topic], o.Partition) })
		return out, nil
	}
	named, err := c.chosen()
	if err != nil {
		return nil, err
	}
	for topic, partitions := range named {
		found, err := choosePartitions(ctx, adm, []string{topic}, partitions)
		if err != nil {
			return nil, err
		}
		out[topic] = found[topic]
	}
	return out, nil
}

// resolve returns the new offsets, by topic and partition.
func (c *resetConfig) resolve(ctx context.Context, client *kgo.Client, chosen map[string][]int32, commits kadm.OffsetResponses) ([]resetPartition, error) {
	all, err := start{kind: fromEarliest}.resolve(ctx, client, chosen)
	if err != nil {
		return nil, err
	}
	times := all
	if !c.at.IsZero() {
		times, err = (start{kind: fromTime, at: c.at}).resolve(ctx, client, chosen)
		if err != nil {
			return nil, err
		}
	}
	var out []resetPartition
	for topic, partitions := range chosen {
		for _, n := range partitions {
			p, before := resetPartition{Topic: topic, Partition: n}, int64(-1)
			if o, ok := commits.Lookup(topic, n); ok && o.At >= 0 {
				p.Before, before = &o.At, o.At
			}
			var ok bool
			p.After, ok = c.reset.Offset(before, all[topic][n].from, all[topic][n].to, times[topic][n].from)
			if !ok {
				return nil, cli.Hintf(fmt.Errorf("topic %q partition %d: no committed offset to shift", topic, n),
					"specify only partitions with a committed offset, or use --to-offset")
			}
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b resetPartition) int {
		return base.TopicPartition{Topic: a.Topic, Partition: a.Partition}.Compare(base.TopicPartition{Topic: b.Topic, Partition: b.Partition})
	})
	return out, nil
}
