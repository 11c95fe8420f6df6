package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// positionRowsMax allows for a hundred versions with the most partitions.
const positionRowsMax = 100_000

// Aggregates describes the versions of the aggregates among some topics, sorted by name and version. If something is unknown, it
// returns the rest along with an error. timeout is that of NewTable.
func Aggregates(ctx context.Context, client *kgo.Client, topics []kmsg.MetadataResponseTopic, timeout time.Duration) (all []aggregatestate.Status, first error) {
	byName := make(map[string]*kmsg.MetadataResponseTopic)
	for i := range topics {
		byName[wire.String(topics[i].Topic)] = &topics[i]
	}
	for _, name := range aggregatestate.Names(slices.Collect(maps.Keys(byName))) {
		note := func(err error) { first = cmp.Or(first, Annotate(err, "", "aggregate %q", name)) }
		positions, err := readPositions(ctx, client, name, timeout)
		note(err)
		for _, version := range slices.Sorted(maps.Keys(positions)) {
			p := positions[version].Position
			if byName[aggregatestate.Table(name, version)] == nil { // a deleted version
				continue
			}
			s, err := measureAggregate(ctx, client, name, version, &p, byName[p.Source])
			note(err)
			s.Processes, err = processes(ctx, client, s.Table())
			note(err)
			all = append(all, s)
		}
	}
	return all, first
}

// readPositions returns nothing for a topic that only has the name of an aggregate's positions.
func readPositions(ctx context.Context, client *kgo.Client, name string, timeout time.Duration) (aggregatestate.Versions, error) {
	positions := make(aggregatestate.Versions)
	err := NewTable(client, name+aggregatestate.PositionsSuffix, timeout).Scan(ctx, tableapi.Range{}, positionRowsMax, func(page []tableapi.Row) error {
		for _, row := range page {
			if positions.Apply(row.Key, row.Value, 0) != nil {
				return ErrNotTable
			}
		}
		return nil
	})
	if errors.Is(err, ErrNotTable) || errors.Is(err, ErrNoTables) {
		return nil, nil
	}
	if err != nil { // a position may lack some of its pages
		return nil, err
	}
	return positions, nil
}

// processes returns the number of members of a version's group, or -1 with an error.
func processes(ctx context.Context, client *kgo.Client, group string) (int, error) {
	g, err := DescribeConsumerGroup(ctx, kadm.NewClient(client), group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return -1, err
	}
	return len(g.Members), nil
}

// measureAggregate compares a position with its source, whose metadata is nil if the listing lacks it. It returns what is known,
// also with an error.
func measureAggregate(ctx context.Context, client *kgo.Client, name string, version int, p *aggregatestate.Position,
	source *kmsg.MetadataResponseTopic) (aggregatestate.Status, error) {
	s := p.Status(name, version, nil, time.Now())
	if source == nil {
		if err := confirmDeleted(ctx, client, p.Source); err != nil {
			return s, Annotate(err, "", "source %q", p.Source)
		}
	} else if err := kerr.ErrorForCode(source.ErrorCode); err != nil {
		return s, Annotate(err, "", "source %q", p.Source)
	}
	if source == nil || aggregatestate.ID(source.TopicID) != p.SourceID {
		s.SetSourceDeleted()
		return s, nil
	}
	leaders := make(map[base.TopicPartition]int32)
	for _, part := range source.Partitions {
		leaders[base.TopicPartition{Topic: p.Source, Partition: part.Partition}] = part.Leader
	}
	bounds := ListBounds(ctx, client, maps.All(leaders))
	ends, unread := make([]base.Offset, len(leaders)), make([]Unread, len(leaders))
	for i := range unread {
		tp := base.TopicPartition{Topic: p.Source, Partition: int32(i)}
		start, end, err := bounds.Of(tp)
		if err != nil {
			return s, err
		}
		ends[i] = base.Offset(end)
		unread[i] = Unread{TopicPartition: tp, Leader: leaders[tp], Committed: int64(p.Next(i)), Start: start, End: end}
	}
	var lag int64
	lags := CountLags(ctx, client, unread)
	for _, u := range unread {
		lag += lags.Of(u) + max(0, u.Start-u.Committed)
	}
	s = p.Status(name, version, ends, time.Now())
	s.SetLag(lag)
	if s.Overdue { // unless the writer only waits for an open transaction
		stable := ListOffsets(ctx, client, maps.All(leaders), Latest, true)
		s.Overdue = slices.ContainsFunc(unread, func(u Unread) bool { return stable.Of(u.Topic, u.Partition).Offset() != u.Committed })
	}
	return s, nil
}

// confirmDeleted returns nil if a topic does not exist. A listing also omits a topic that the user may not describe.
func confirmDeleted(ctx context.Context, client *kgo.Client, topic string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	req.AllowAutoTopicCreation = false
	resp, err := req.RequestWith(ctx, client)
	if err != nil || len(resp.Topics) == 0 {
		return cmp.Or(err, ErrNoResult)
	}
	if code := resp.Topics[0].ErrorCode; code != kerr.UnknownTopicOrPartition.Code {
		return cmp.Or(kerr.ErrorForCode(code), ErrNoResult)
	}
	return nil
}

// The errors of DeleteAggregate, after which nothing has been deleted.
var (
	ErrNoAggregate   = errors.New("the aggregate does not exist, or has no such version")
	ErrAggregateOpen = errors.New("a process has the aggregate open, and would build it again; stop it first")
)

// DeleteAggregate is leat.Log.DeleteAggregate. It returns the tables that it has deleted, also with an error.
func DeleteAggregate(ctx context.Context, client *kgo.Client, name string, versions []int, timeout time.Duration) (deleted []string, _ error) {
	topics, err := aggregateTopics(ctx, client, name, timeout)
	if err != nil {
		return nil, err
	}
	tables := aggregatestate.TablesToDelete(topics, name, versions)
	if len(tables) == 0 {
		return nil, ErrNoAggregate
	}
	for _, table := range tables {
		if table == name+aggregatestate.PositionsSuffix {
			continue
		}
		_, err := kadm.NewClient(client).DeleteGroup(ctx, table)
		if errors.Is(err, kerr.NonEmptyGroup) {
			return nil, fmt.Errorf("%s: %w", table, ErrAggregateOpen)
		}
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return nil, Annotate(err, "", "group %q", table)
		}
	}
	for _, table := range tables {
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.TopicNames, req.Topics = []string{table}, []kmsg.DeleteTopicsRequestTopic{{Topic: &table}}
		wire.SetAggregateDeletion(req)
		resp, err := req.RequestWith(ctx, client)
		if err != nil || len(resp.Topics) == 0 {
			return deleted, cmp.Or(err, ErrNoResult)
		}
		if result := resp.Topics[0]; result.ErrorCode != 0 && result.ErrorCode != kerr.UnknownTopicOrPartition.Code {
			return deleted, Annotate(kerr.ErrorForCode(result.ErrorCode), wire.String(result.ErrorMessage), "topic %q", table)
		}
		deleted = append(deleted, table)
	}
	return deleted, nil
}

// aggregateTopics returns the tables of an aggregate, without a program's own topics that have such names.
func aggregateTopics(ctx context.Context, client *kgo.Client, name string, timeout time.Duration) (tables []string, _ error) {
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	for _, t := range metadata.Topics {
		topic := wire.String(t.Topic)
		if aggregatestate.Owner(topic) != name {
			continue
		}
		page, err := NewTable(client, topic, timeout).read(ctx, tableapi.Request{Op: tableapi.Check})
		if err != nil && !errors.Is(err, ErrNotTable) {
			return nil, Annotate(err, "", "topic %q", topic)
		}
		if page.Layout.Aggregate {
			tables = append(tables, topic)
		}
	}
	return tables, nil
}

// ExplainProduce names the cause if an aggregate has rejected a record, because kgo drops the broker's message.
func ExplainProduce(topic string, err error) error {
	if errors.Is(err, kerr.PolicyViolation) && aggregatestate.Owner(topic) != "" {
		return errortext.Wrap(err, aggregatestate.RuleReadOnly)
	}
	return err
}
