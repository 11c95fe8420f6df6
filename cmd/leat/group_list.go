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
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/peer"
)

// listedGroup is a group in the JSON output of group list.
type listedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"` // consumer, connect, ...; "" for offsets only
	Coordinator  int32  `json:"coordinator"`
}

func (a *app) groupListCommand() *cobra.Command {
	var states []string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List consumer groups",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringSliceVar(&states, "state", nil, "list only groups in these `states`: Stable, Empty, ...")
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		groups, failed := awaitGroups(ctx, client, states)
		if failed != nil && len(groups) == 0 {
			return failed
		}
		return errors.Join(failed, a.print(groups, func(w io.Writer) {
			row(w, "GROUP", "STATE", "COORDINATOR")
			for _, g := range groups {
				row(w, g.Group, g.State, g.Coordinator)
			}
			writeIncomplete(w, failed)
		}))
	})
	return cmd
}

// writeIncomplete marks a list that failed has cut short.
func writeIncomplete(w io.Writer, failed error) {
	if failed != nil {
		fmt.Fprintln(w, "unknown: whether there are more")
	}
}

// awaitGroups is listGroups, but retries for half of the remaining time while a coordinator is loading or
// moving.
func awaitGroups(ctx context.Context, client *kgo.Client, states []string) ([]listedGroup, error) {
	ctx, cancel := halfOfRest(ctx)
	defer cancel()
	groups, err := listGroups(ctx, client, states)
	for again := newPace(5); kerr.IsRetriable(err) && again.wait(ctx) == nil; {
		next, nextErr := listGroups(ctx, client, states)
		if nextErr == nil || ctx.Err() == nil { // otherwise the previous error names the cause
			groups, err = next, nextErr
		}
	}
	return groups, annotate(err, "", "the list of groups is incomplete")
}

// listGroups returns the groups of all coordinators, sorted. With an error, it returns those of the
// coordinators that responded. It does not use kadm, which ignores the error code of a ListGroups response.
func listGroups(ctx context.Context, client *kgo.Client, states []string) ([]listedGroup, error) {
	groups, asked := []listedGroup{}, make(map[int32][]int32)
	var failed error
	for _, shard := range client.RequestSharded(ctx, peer.NewListGroupsRequest(states, nil)) {
		resp, _ := shard.Resp.(*kmsg.ListGroupsResponse)
		if shard.Err == nil {
			shard.Err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if shard.Err != nil {
			failed = cmp.Or(failed, fmt.Errorf("broker %d: %w", shard.Meta.NodeID, shard.Err))
			continue
		}
		asked[shard.Meta.NodeID] = peer.ListedPartitions(resp)
		for _, g := range resp.Groups {
			groups = append(groups, listedGroup{g.Group, g.GroupState, g.ProtocolType, shard.Meta.NodeID})
		}
	}
	if len(asked) == 0 {
		return nil, cmp.Or(failed, admin.ErrNoBrokers)
	}
	if failed == nil {
		failed = checkCoordinators(ctx, client, asked)
	}
	slices.SortFunc(groups, func(a, b listedGroup) int { return strings.Compare(a.Group, b.Group) })
	return slices.CompactFunc(groups, func(a, b listedGroup) bool { return a.Group == b.Group }), failed
}

// checkCoordinators returns an error if a partition of the offsets topic is not covered by its
// leader's response, as happens while it moves. asked has the partitions that each broker covered, or
// nil for a broker that does not report them. The check is skipped if the client may not describe the topic.
func checkCoordinators(ctx context.Context, client *kgo.Client, asked map[int32][]int32) error {
	const offsetsTopic = "__consumer_offsets"
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr(offsetsTopic)}}
	m, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	if len(m.Topics) == 0 {
		return annotate(admin.ErrNoResult, "", "topic %q", offsetsTopic)
	}
	if err := kerr.ErrorForCode(m.Topics[0].ErrorCode); !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, kerr.TopicAuthorizationFailed) && err != nil {
		return annotate(err, "", "topic %q", offsetsTopic)
	}
	for _, p := range m.Topics[0].Partitions {
		if covered, ok := asked[p.Leader]; !ok || covered != nil && !slices.Contains(covered, p.Partition) {
			return annotate(kerr.LeaderNotAvailable, "", "topic %q partition %d", offsetsTopic, p.Partition)
		}
	}
	return nil
}
