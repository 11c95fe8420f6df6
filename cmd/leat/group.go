package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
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
	Group       string               `json:"group"`
	State       string               `json:"state"`
	Type        string               `json:"type"` // consumer (KIP-848) or classic
	Assignor    string               `json:"assignor"`
	Coordinator int32                `json:"coordinator"`
	Lag         int64                `json:"lag"`                 // sum over the partitions whose lag is known; -1 if some are hidden
	LagUnknown  int                  `json:"lag_unknown"`         // number of partitions whose lag is unknown
	Deleted     int64                `json:"deleted_offsets"`     // offsets that were deleted before the group read them
	Aggregate   string               `json:"aggregate,omitempty"` // whose writer the group elects; Lag is then the aggregate's
	Members     []adminclient.Member `json:"members"`
	Partitions  []groupPartition     `json:"partitions"`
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
func describeMembers(ctx context.Context, adm *kadm.Client, group string) (adminclient.Group, error) {
	g, err := adminclient.DescribeConsumerGroup(ctx, adm, group)
	if err == nil || ctx.Err() != nil {
		return g, annotate(err, "", "group %q", group)
	}
	if !errors.Is(err, kerr.GroupIDNotFound) && !errors.Is(err, kerr.UnsupportedVersion) && !someBrokerLacks(ctx, adm, kmsg.ConsumerGroupDescribe) {
		return g, annotate(err, "", "group %q", group) // DescribeGroups would not find a KIP-848 group
	}
	// The group is classic, or the broker does not support KIP-848.
	g, message, err := adminclient.DescribeClassicGroup(ctx, adm, group)
	if g.State == "Dead" {
		g, err = adminclient.Group{}, kerr.GroupIDNotFound
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		shares, failed := adm.DescribeShareGroups(ctx, group) // fails on brokers without share groups
		if s, ok := shares[group]; failed == nil && ok && s.Err == nil {
			return g, cli.Hintf(fmt.Errorf("group %q is a queue (share group), not a consumer group", group), `see "leat queue describe %s"`, group)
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
		case !kerr.IsRetriable(err) && !errors.Is(err, adminclient.ErrNoResult) || again.wait(ctx) != nil:
			return nil, fmt.Errorf("offsets of group %q: %w", group, err)
		}
	}
}

// confirmNoCommits queries the coordinator directly, because kgo turns a response that omits the
// group into one without commits. It returns adminclient.ErrNoResult if that may have happened.
func confirmNoCommits(ctx context.Context, client *kgo.Client, group string) error {
	coordinator, ok := kadm.NewClient(client).FindGroupCoordinators(ctx, group)[group]
	if !ok || coordinator.Err != nil {
		return cmp.Or(coordinator.Err, adminclient.ErrNoResult)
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
		return adminclient.ErrNoResult
	}
	return kerr.ErrorForCode(resp.Groups[0].ErrorCode)
}

// lookupAttempts is how often a group's coordinator is looked up. Each lookup starts at another broker,
// and can end at one that is down.
const lookupAttempts = 5

// describeGroup describes a group in all partitions of the topics that it is assigned or has committed
// offsets for. If the lag of some is unknown, it returns the group and an error.
func describeGroup(ctx context.Context, client *kgo.Client, group string, v adminclient.Visibility) (*describedGroup, error) {
	d, err := describeMembers(ctx, kadm.NewClient(client), group)
	for i := 1; i < lookupAttempts && ctx.Err() == nil && errors.As(err, new(*kadm.ShardErrors)); i++ {
		d, err = describeMembers(ctx, kadm.NewClient(client), group)
	}
	if err != nil {
		return nil, explainNoCoordinator(err)
	}
	commits, err := committed(ctx, client, group)
	if err != nil {
		return nil, explainNoCoordinator(err)
	}
	g := &describedGroup{Group: group, State: d.State, Type: d.Type, Assignor: d.Assignor, Coordinator: d.Coordinator,
		Members: cli.NonNil(d.Members), Partitions: []groupPartition{}}
	owners, leaders := d.Owners(), make(map[base.TopicPartition]int32)
	commits.Each(func(o kadm.OffsetResponse) { leaders[base.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = -1 })
	for tp := range owners {
		if !aggregatestate.IsElection(group, tp.Topic) {
			leaders[tp] = -1
		}
	}
	topicErrs := findLeaders(ctx, client, leaders)
	bounds := listBounds(ctx, client, leaders)
	var unread []adminclient.Unread
	for _, tp := range slices.SortedFunc(maps.Keys(leaders), base.TopicPartition.Compare) {
		u := adminclient.Unread{TopicPartition: tp, Leader: leaders[tp], Committed: -1}
		u.Start, u.End, _ = bounds.Of(tp) // the next loop reports the error
		if o, ok := commits.Lookup(tp.Topic, tp.Partition); ok {
			u.Committed = o.At
		}
		unread = append(unread, u)
	}
	lags := adminclient.CountLags(ctx, client, unread)
	var unknown unknownOffsets
	for _, u := range unread {
		tp := u.TopicPartition
		start, end, err := bounds.Of(tp)
		p := groupPartition{Topic: tp.Topic, Partition: tp.Partition, Member: owners[tp], Committed: knownOffset(u.Committed), LogStart: knownOffset(start), End: knownOffset(end)}
		if err == nil {
			p.Lag = new(lags.Of(u))
			g.Lag, g.Deleted = g.Lag+*p.Lag, g.Deleted+lags.Deleted(u)
		} else if g.LagUnknown++; !errors.Is(topicErrs[tp.Topic], kerr.UnknownTopicOrPartition) { // a deleted topic is no fault
			unknown.add(cmp.Or(topicErrs[tp.Topic], err))
		}
		g.Partitions = append(g.Partitions, p)
	}
	hidden := v.CheckOffsets(ctx, client, group)
	if len(g.Partitions) == 0 { // other brokers do not tell
		hidden = cmp.Or(hidden, v.Topics)
	}
	if hidden != nil {
		g.Lag, g.LagUnknown = -1, max(g.LagUnknown, 1)
	}
	return g, annotate(cmp.Or(unknown.err(), annotate(hidden, "", "the lag is unknown")), "", "group %q", group)
}

// explainNoCoordinator adds a hint to err if it means that no coordinator of a group has responded.
func explainNoCoordinator(err error) error {
	if hintOf(err) != "" || !errors.As(err, new(*kadm.ShardErrors)) && !kerr.IsRetriable(err) {
		return err
	}
	return cli.Hintf(err, "the group's coordinator is unavailable: \"leat cluster status\" shows whether nodes are down or the cluster has lost its quorum")
}

// findLeaders sets the leaders of partitions, and adds the other partitions of their topics. It returns
// the errors by topic.
func findLeaders(ctx context.Context, client *kgo.Client, leaders map[base.TopicPartition]int32) map[string]error {
	if len(leaders) == 0 {
		return nil
	}
	errs := make(map[string]error)
	for tp := range leaders {
		errs[tp.Topic] = adminclient.ErrNoResult
	}
	req := kmsg.NewPtrMetadataRequest() // kadm would fail all topics if one is denied
	req.AllowAutoTopicCreation = false
	for name := range errs {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	if m, err := req.RequestWith(ctx, client); err != nil {
		for name := range errs {
			errs[name] = err
		}
	} else {
		for _, t := range m.Topics {
			errs[wire.String(t.Topic)] = kerr.ErrorForCode(t.ErrorCode)
			for _, p := range t.Partitions {
				leaders[base.TopicPartition{Topic: wire.String(t.Topic), Partition: p.Partition}] = p.Leader
			}
		}
	}
	for name, err := range errs {
		errs[name] = annotate(err, "", "topic %q", name)
	}
	return errs
}

// knownOffset returns nil for a negative offset.
func knownOffset(offset int64) *int64 {
	if offset < 0 {
		return nil
	}
	return &offset
}

// formatOptional formats *n, or "-" if n is nil.
func formatOptional(n *int64) string {
	if n == nil {
		return "-"
	}
	return fmt.Sprint(*n)
}

// groupsAtOnce bounds the groups that are described concurrently.
const groupsAtOnce = 64

func (a *app) groupDescribeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "describe GROUP...",
		Short:             "Show members, committed offsets and lag of groups",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeGroups,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		groups, errs := make([]*describedGroup, len(names)), make([]error, len(names))
		visibility := adminclient.AskVisibility(ctx, client)
		var all errgroup.Group // so that a group without a coordinator leaves time for the others
		all.SetLimit(groupsAtOnce)
		for i, name := range names {
			all.Go(func() error {
				groups[i], errs[i] = describeGroup(ctx, client, name, visibility)
				if errs[i] == nil {
					errs[i] = a.addAggregateLag(ctx, client, groups[i])
				}
				return nil
			})
		}
		_ = all.Wait() // the errors are in errs
		groups = slices.DeleteFunc(groups, func(g *describedGroup) bool { return g == nil })
		if len(groups) == 0 {
			return errors.Join(errs...)
		}
		err := a.Print(groups, func(w io.Writer) {
			for i, g := range groups {
				if i > 0 {
					fmt.Fprintln(w)
				}
				g.write(w)
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}

func (g *describedGroup) write(w io.Writer) {
	lag := fmt.Sprint(g.Lag)
	if g.Lag < 0 {
		lag = "unknown"
	} else if g.LagUnknown > 0 {
		lag = fmt.Sprintf("at least %d (unknown for %d partitions)", g.Lag, g.LagUnknown)
	}
	fmt.Fprintf(w, "%s: %s (%s), %d members, lag %s, coordinator %d\n", cli.Printable(g.Group), cli.Printable(g.State), g.Type, len(g.Members), lag, g.Coordinator)
	if g.Aggregate != "" {
		fmt.Fprintf(w, "the group runs the aggregate %s; \"leat aggregate list\" shows its state\n", cli.Printable(g.Aggregate))
	}
	if len(g.Partitions) > 0 {
		fmt.Fprintln(w)
		row(w, "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER")
	}
	uncommitted := 0
	for _, p := range g.Partitions {
		if p.Committed == nil {
			uncommitted++
		}
		row(w, p.Topic, p.Partition, formatOptional(p.Committed), formatOptional(p.End), formatOptional(p.Lag), cmp.Or(p.Member, "-"))
	}
	if uncommitted > 0 {
		fmt.Fprintf(w, "%d partitions have no committed offset; their lag counts from the log start\n", uncommitted)
	}
	if g.Deleted > 0 {
		fmt.Fprintf(w, "%d offsets were deleted before the group read them; to skip them, run \"leat group reset\"\n", g.Deleted)
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(w)
		row(w, "MEMBER", "CLIENT", "HOST", "PARTITIONS")
	}
	for _, m := range g.Members {
		row(w, m.ID, m.Client, m.Host, len(m.Partitions))
	}
}

// listedGroup is a group in the JSON output of group list.
type listedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"` // consumer, connect, ...; "" for offsets only
	Coordinator  int32  `json:"coordinator"`
}

// countWorkers corrects the state of the queues that have Go workers, which are no members for Kafka's protocol.
func countWorkers(ctx context.Context, client *kgo.Client, groups []listedGroup) {
	var empty []*listedGroup
	var names []string
	for i, g := range groups {
		if g.ProtocolType == adminclient.ShareGroup && g.State == "Empty" {
			empty, names = append(empty, &groups[i]), append(names, g.Group)
		}
	}
	for i, q := range adminclient.DescribeQueues(ctx, client, names) {
		if q.Workers > 0 {
			empty[i].State = "Stable"
		} else if q.Workers < 0 && q.FromLeat() {
			empty[i].State = "Unknown"
		}
	}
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
		asked := states
		if slices.ContainsFunc(states, func(s string) bool { return strings.EqualFold(s, "Stable") }) {
			asked = append(slices.Clone(states), "Empty") // see countWorkers
		}
		groups, failed := awaitGroups(ctx, client, asked)
		if failed != nil && len(groups) == 0 {
			return failed
		}
		countWorkers(ctx, client, groups)
		a.warn(adminclient.AskVisibility(ctx, client).Groups)
		groups = slices.DeleteFunc(groups, func(g listedGroup) bool {
			return len(states) > 0 && !slices.ContainsFunc(states, func(s string) bool { return strings.EqualFold(s, g.State) })
		})
		return errors.Join(failed, a.Print(groups, func(w io.Writer) {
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
	ctx, cancel := adminclient.HalfOfRest(ctx)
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
		return nil, cmp.Or(failed, adminclient.ErrNoBrokers)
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
		return annotate(adminclient.ErrNoResult, "", "topic %q", offsetsTopic)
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

// deletedGroup is a group in the JSON output of group delete.
type deletedGroup struct {
	Group   string `json:"group"`
	Deleted bool   `json:"deleted"`
}

func (a *app) groupDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "delete GROUP...",
		Aliases:           []string{"rm"},
		Short:             "Delete empty groups and their committed offsets",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeGroups,
	}
	cmd.RunE = a.withAdmin(func(ctx context.Context, adm *kadm.Client, groups []string) error {
		results, err := adm.DeleteGroups(ctx, groups...)
		if err != nil {
			return err
		}
		done := []deletedGroup{}
		errs := []error{missingResults("group", groups, results)}
		for _, r := range results.Sorted() {
			if r.Err != nil {
				errs = append(errs, annotate(r.Err, "", "group %q", r.Group))
				continue
			}
			done = append(done, deletedGroup{r.Group, true})
		}
		err = a.Print(done, func(w io.Writer) {
			for _, g := range done {
				row(w, "deleted "+g.Group)
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}
