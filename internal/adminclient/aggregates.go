package adminclient

import (
	"cmp"
	"context"
	"errors"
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

// Aggregates describes the versions of the aggregates among some topics, sorted by name and version. If something is unknown, it
// returns the rest along with an error. timeout is that of NewTable.
func Aggregates(ctx context.Context, client *kgo.Client, topics []kmsg.MetadataResponseTopic, timeout time.Duration) (all []aggregatestate.Status, first error) {
	byName, names := make(map[string]*kmsg.MetadataResponseTopic), make([]string, len(topics))
	for i := range topics {
		names[i] = wire.String(topics[i].Topic)
		byName[names[i]] = &topics[i]
	}
	for _, name := range aggregatestate.Names(names) {
		note := func(err error) { first = cmp.Or(first, Annotate(err, "", "aggregate %q", name)) }
		var rows []tableapi.Row
		err := NewTable(client, name+aggregatestate.PositionsSuffix, timeout).Scan(ctx, tableapi.Range{}, versionsMax, func(page []tableapi.Row) error {
			rows = append(rows, page...)
			return nil
		})
		if !errors.Is(err, ErrNotTable) && !errors.Is(err, ErrNoTables) {
			note(err)
		}
		for _, row := range rows {
			version, p, err := aggregatestate.Decode(row.Key, row.Value)
			if err != nil || byName[aggregatestate.Table(name, version)] == nil { // a program's own table, or a deleted version
				continue
			}
			ends, err := sourceEnds(ctx, client, &p, byName[p.Source])
			note(err)
			s := p.Status(name, version, ends)
			if g, err := DescribeConsumerGroup(ctx, kadm.NewClient(client), s.Table()); err == nil || errors.Is(err, kerr.GroupIDNotFound) {
				s.Processes = len(g.Members)
			} else {
				note(err)
			}
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b aggregatestate.Status) int { return cmp.Or(cmp.Compare(a.Name, b.Name), a.Version-b.Version) })
	return all, first
}

// versionsMax limits what is read from a table that only has the name of an aggregate's positions.
const versionsMax = 100

// sourceEnds returns the end offsets of a position's source, whose metadata may be nil.
func sourceEnds(ctx context.Context, client *kgo.Client, p *aggregatestate.Position, source *kmsg.MetadataResponseTopic) ([]base.Offset, error) {
	if source == nil || aggregatestate.ID(source.TopicID) != p.SourceID {
		return nil, Annotate(kerr.UnknownTopicOrPartition, "", "source %q", p.Source)
	}
	listed := ListOffsets(ctx, client, func(yield func(base.TopicPartition, int32) bool) {
		for _, part := range source.Partitions {
			if !yield(base.TopicPartition{Topic: p.Source, Partition: part.Partition}, part.Leader) {
				return
			}
		}
	}, Latest, false)
	ends := make([]base.Offset, len(source.Partitions))
	for i := range ends {
		end := listed.Of(p.Source, int32(i))
		if end.Err != nil {
			return nil, end.Err
		}
		ends[i] = base.Offset(end.At)
	}
	return ends, kerr.ErrorForCode(source.ErrorCode)
}

// ExplainProduce names the cause if an aggregate has rejected a record, because kgo drops the broker's message.
func ExplainProduce(topic string, err error) error {
	if errors.Is(err, kerr.PolicyViolation) && aggregatestate.MayOwn(topic) {
		return errortext.Wrap(err, aggregatestate.RuleReadOnly)
	}
	return err
}
