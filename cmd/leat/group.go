package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
)

func (a *app) groupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "group",
		Aliases: []string{"groups"},
		Short:   "List, describe, reset and delete consumer groups",
	}
	cmd.AddCommand(a.groupListCommand(), a.groupDescribeCommand(), a.groupResetCommand(), a.groupDeleteCommand())
	return cmd
}

// describedGroup is a group in the JSON output of group describe.
type describedGroup struct {
	Group       string           `json:"group"`
	State       string           `json:"state"`
	Type        string           `json:"type"` // consumer (KIP-848) or classic
	Assignor    string           `json:"assignor"`
	Coordinator int32            `json:"coordinator"`
	Lag         int64            `json:"lag"`         // sum over the partitions whose lag is known
	LagUnknown  int              `json:"lag_unknown"` // number of partitions whose lag is unknown
	Members     []admin.Member   `json:"members"`
	Partitions  []groupPartition `json:"partitions"`
}

type groupPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed *int64 `json:"committed"` // null if no offset is committed
	LogStart  *int64 `json:"log_start"` // null if unknown
	End       *int64 `json:"end"`       // null if unknown
	Lag       *int64 `json:"lag"`       // null if unknown
	Member    string `json:"member"`    // "" if unassigned
}

// describeMembers describes a classic or KIP-848 group.
func describeMembers(ctx context.Context, adm *kadm.Client, group string) (admin.Group, error) {
	g, err := admin.DescribeConsumerGroup(ctx, adm, group)
	if err == nil || ctx.Err() != nil {
		return g, err
	}
	if !errors.Is(err, kerr.GroupIDNotFound) && !errors.Is(err, kerr.UnsupportedVersion) && !someBrokerLacks(ctx, adm, kmsg.ConsumerGroupDescribe) {
		return g, annotate(err, "", "group %q", group) // DescribeGroups would not find a KIP-848 group
	}
	// The group is classic, or the broker does not support KIP-848.
	g, message, err := admin.DescribeClassicGroup(ctx, adm, group)
	if g.State == "Dead" {
		g, err = admin.Group{}, kerr.GroupIDNotFound
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		shares, failed := adm.DescribeShareGroups(ctx, group) // fails on brokers without share groups
		if s, ok := shares[group]; failed == nil && ok && s.Err == nil {
			return g, hintf(fmt.Errorf("group %q is a queue (share group), not a consumer group", group), `see "leat queue describe %s"`, group)
		}
	}
	return g, annotate(err, message, "group %q", group)
}

// someBrokerLacks reports whether a broker is known not to serve an API.
func someBrokerLacks(ctx context.Context, adm *kadm.Client, key kmsg.Key) bool {
	brokers, err := adm.ApiVersions(ctx)
	return err == nil && slices.ContainsFunc(brokers.Sorted(), func(b kadm.BrokerApiVersions) bool {
		_, serves := b.KeyMaxVersion(int16(key))
		return b.Err == nil && !serves
	})
}

// committed fetches a group's committed offsets. It retries while the group has no coordinator,
// because brokers create the offsets topic on first use.
func committed(ctx context.Context, client *kgo.Client, group string) (kadm.OffsetResponses, error) {
	for again := newPace(5); ; {
		commits, err := kadm.NewClient(client).FetchOffsets(ctx, group)
		if err == nil {
			err = commits.Error()
		}
		if err == nil && len(commits) == 0 {
			err = confirmNoCommits(ctx, client, group)
		}
		switch {
		case err == nil, errors.Is(err, kerr.GroupIDNotFound): // an unknown group has no offsets
			return commits, nil
		case !kerr.IsRetriable(err) && !errors.Is(err, admin.ErrNoResult) || again.wait(ctx) != nil:
			return nil, fmt.Errorf("offsets of group %q: %w", group, err)
		}
	}
}

// confirmNoCommits queries the coordinator directly, because kgo turns a response that omits the
// group into one without commits. It returns admin.ErrNoResult if that may have happened.
func confirmNoCommits(ctx context.Context, client *kgo.Client, group string) error {
	coordinator, ok := kadm.NewClient(client).FindGroupCoordinators(ctx, group)[group]
	if !ok || coordinator.Err != nil {
		return cmp.Or(coordinator.Err, admin.ErrNoResult)
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	g := kmsg.NewOffsetFetchRequestGroup()
	req.Group, g.Group = group, group
	req.Groups = append(req.Groups, g)
	resp, err := req.RequestWith(ctx, client.Broker(int(coordinator.NodeID)))
	switch {
	case err != nil || resp.Version < 8: // older versions have no list of groups
		return err
	case len(resp.Groups) == 0 || slices.ContainsFunc(resp.Groups[0].Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool { return len(t.Partitions) > 0 }):
		return admin.ErrNoResult
	}
	return kerr.ErrorForCode(resp.Groups[0].ErrorCode)
}

// describeGroup describes a group, including its assigned partitions and those with committed
// offsets.
func describeGroup(ctx context.Context, client *kgo.Client, group string) (*describedGroup, error) {
	adm := kadm.NewClient(client)
	d, err := describeMembers(ctx, adm, group)
	if err != nil {
		return nil, err
	}
	commits, err := committed(ctx, client, group)
	if err != nil {
		return nil, err
	}
	g := &describedGroup{Group: group, State: d.State, Type: d.Type, Assignor: d.Assignor, Coordinator: d.Coordinator, Members: d.Members}
	owner := make(map[base.TopicPartition]string)
	commits.Each(func(o kadm.OffsetResponse) { owner[base.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = "" })
	maps.Copy(owner, d.Owners())
	var names []string
	for tp := range owner {
		names = append(names, tp.Topic)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	var starts, ends kadm.ListedOffsets
	if len(names) > 0 { // an empty list would mean all topics
		var startsErr, endsErr error
		starts, startsErr = adm.ListStartOffsets(ctx, names...)
		ends, endsErr = adm.ListEndOffsets(ctx, names...)
		if err := errors.Join(startsErr, endsErr); err != nil && ctx.Err() != nil {
			return nil, err
		} // offsets that failed, such as those of a deleted topic, are null
	}
	for tp, member := range owner {
		p := groupPartition{Topic: tp.Topic, Partition: tp.Partition, Member: member,
			LogStart: offsetPointer(starts, tp), End: offsetPointer(ends, tp)}
		if o, ok := commits.Lookup(tp.Topic, tp.Partition); ok && o.At >= 0 {
			p.Committed = &o.At
		}
		if p.End != nil && p.LogStart != nil {
			from := *p.LogStart
			if p.Committed != nil {
				from = *p.Committed
			}
			lag := max(0, *p.End-from)
			p.Lag = &lag
			g.Lag += lag
		} else {
			g.LagUnknown++
		}
		g.Partitions = append(g.Partitions, p)
	}
	slices.SortFunc(g.Partitions, func(a, b groupPartition) int {
		return base.TopicPartition{Topic: a.Topic, Partition: a.Partition}.Compare(base.TopicPartition{Topic: b.Topic, Partition: b.Partition})
	})
	g.Members, g.Partitions = nonNil(g.Members), nonNil(g.Partitions)
	return g, nil
}

func offsetPointer(l kadm.ListedOffsets, tp base.TopicPartition) *int64 {
	if o := offsetOr(l, tp.Topic, tp.Partition, -1); o >= 0 {
		return &o
	}
	return nil
}

// formatOptional formats *n, or "-" if n is nil.
func formatOptional(n *int64) string {
	if n == nil {
		return "-"
	}
	return fmt.Sprint(*n)
}
