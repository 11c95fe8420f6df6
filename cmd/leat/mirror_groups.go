package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// translatedOffset is an element of the JSON output of mirror groups.
type translatedOffset struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (a *app) mirrorGroupsCommand() *cobra.Command {
	var f mirrorFlags
	var rewind bool
	cmd := &cobra.Command{
		Use:   "groups NAME GROUP...",
		Short: "Translate the offsets of consumer groups, and commit them on the target",
		Long: "Groups moves consumer groups to the target of the mirror NAME. It translates their committed offsets to those\n" +
			"of the copied records, and commits the result on the target. Stop the groups first. If the mirror ran with\n" +
			"--exactly-once, the result is exact. Otherwise a group may read some records again.\n\n" +
			"Each topic must have the same number of partitions on both sides, and the target topic must have no other source.\n" +
			"If a group is already further ahead on the target, it keeps its offsets there, and the command exits with 1.",
		Example: "  leat mirror groups migration billing --brokers kafka:9092 --target-brokers 127.0.0.1:9092",
		Args:    cobra.MinimumNArgs(2),
	}
	f.add(a, cmd, "topic to translate, as `SOURCE[=TARGET]`; may be repeated (default all that the mirror has copied)")
	cmd.Flags().BoolVar(&rewind, "rewind", false, "commit the offsets even if that moves a group on the target back")
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.completeGroups(cmd, args[1:], begun)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0] // a group can have the mirror's name, which runE would remove
		return a.runE(func(ctx context.Context, groups []string) error {
			f.config.Name, f.config.Logger = name, slog.New(slog.NewTextHandler(cli.EscapingWriter{W: a.Stderr}, nil))
			if err := f.parseTopics(); err != nil {
				return err
			}
			return a.withBothSides(ctx, &f, func(source, target *kadm.Client) error {
				return a.translateGroups(ctx, &f, source, target, groups, rewind)
			})
		})(cmd, args[1:])
	}
	return cmd
}

func (a *app) translateGroups(ctx context.Context, f *mirrorFlags, source, target *kadm.Client, groups []string, rewind bool) error {
	if len(f.topics) == 0 {
		if err := a.within(ctx, func(ctx context.Context) (err error) {
			f.config.Topics, err = mirroredTopics(ctx, source, f.config.Name)
			return err
		}); err != nil {
			return err
		}
	}
	m, err := a.newMirror(ctx, f)
	if err != nil {
		return err
	}
	translate := m.TranslateGroups
	if rewind {
		translate = m.RewindGroups
	}
	if err := translate(ctx, groups...); err != nil {
		return explainMirror(err, f.config.Name)
	}
	out := []translatedOffset{}
	targets := slices.Collect(maps.Values(f.config.Topics))
	err = a.within(ctx, func(ctx context.Context) error {
		for _, group := range groups {
			offsets, err := target.FetchOffsets(ctx, group)
			if err = cmp.Or(err, offsets.Error()); err != nil {
				return fmt.Errorf("the offsets are committed, but reading those of group %q failed: %w", group, err)
			}
			for _, o := range offsets.Sorted() {
				if slices.Contains(targets, o.Topic) {
					out = append(out, translatedOffset{group, o.Topic, o.Partition, o.At})
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return a.Print(out, func(w io.Writer) {
		row(w, "GROUP", "TOPIC", "PARTITION", "OFFSET")
		for _, o := range out {
			row(w, o.Group, o.Topic, o.Partition, o.Offset)
		}
	})
}

// mirroredTopics returns the source topics of a mirror with their targets, as its group has them.
func mirroredTopics(ctx context.Context, source *kadm.Client, name string) (map[string]string, error) {
	group := mirrorstate.SourcePrefix + name
	offsets, err := source.FetchOffsets(ctx, group)
	if err = cmp.Or(err, offsets.Error()); err != nil {
		return nil, fmt.Errorf("group %q: %w", group, err)
	}
	topics := make(map[string]string)
	for _, o := range offsets.Sorted() {
		topics[o.Topic] = cmp.Or(topics[o.Topic], mirrorstate.Decode(o.At, o.Metadata).Topic)
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if topics[topic] == "" { // the group was reset; the source's name could be that of an unrelated topic
			return nil, cli.Hintf(fmt.Errorf("group %q does not name the target of topic %q", group, topic), "run the mirror again, or set --topic")
		}
	}
	if len(topics) == 0 {
		return nil, cli.Hintf(fmt.Errorf("group %q has no offsets", group), "check the name, and that --brokers is the mirror's source")
	}
	return topics, nil
}
