package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/placement"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/properties"
)

// changed returns the result of a change, once the metadata shows it, or what it has conflicted with.
func (c *Client) changed(ctx context.Context, err error) error {
	if err != nil && !errors.Is(err, engine.ErrTopicExists) && !errors.Is(err, protocol.ErrStale) {
		return err
	}
	if failed := c.sync(ctx, protocol.SyncRequest{}); failed != nil && err == nil {
		return fmt.Errorf("%w: the change was made, but its result has not arrived: %w", engine.ErrOutcomeUnknown, failed)
	}
	return err
}

// callTopic is callAt for a topic.
func callTopic[Q, R any](ctx context.Context, t *topic, op protocol.Op[protocol.At[Q], R], arg Q) (none R, _ error) {
	if t == nil {
		return none, engine.ErrTopicDeleted
	}
	return callAt(ctx, t.Parts[0], op, arg)
}

// CreateTopic implements engine.Topics. Only a Kafka listener validates without creating.
func (c *Client) CreateTopic(ctx context.Context, t engine.NewTopic, validateOnly bool) error {
	if validateOnly {
		return engine.ErrDialed
	}
	_, err := call(ctx, c, protocol.CreateTopic, protocol.NewTopic{Name: t.Name, Spread: t.Placement == placement.Spread, Settings: t.Settings})
	if err = c.changed(ctx, err); err == nil {
		c.o.Host.CallTopicHooks(t.Name, t.Number, false)
	}
	return err
}

// AlterTopic implements engine.Topics.
func (c *Client) AlterTopic(ctx context.Context, id engine.TopicID, fn func(engine.Settings) (engine.Settings, error)) error {
	for {
		t := c.meta.topic(id)
		if t == nil {
			return engine.ErrTopicDeleted
		}
		next, err := fn(t.Settings)
		if err != nil {
			return err
		}
		for name, value := range t.Properties { // a later version's properties are unknown to fn
			if properties.Topic(name) == nil {
				next.Properties[name] = value
			}
		}
		_, err = callTopic(ctx, t, protocol.AlterTopic, protocol.Swap{Old: t.Settings, New: next})
		if err = c.changed(ctx, err); !errors.Is(err, protocol.ErrStale) {
			return err
		}
	}
}

// AddPartitions implements engine.Topics. The server checks the total again.
func (c *Client) AddPartitions(ctx context.Context, id engine.TopicID, total func(int) (int, error)) error {
	n, err := total(len(c.Placements(id)))
	if err == nil {
		_, err = callTopic(ctx, c.meta.topic(id), protocol.AddPartitions, n)
	}
	return c.changed(ctx, err)
}

// DeleteTopic implements engine.Topics.
func (c *Client) DeleteTopic(ctx context.Context, id engine.TopicID) error {
	return c.deleteTopic(ctx, id, protocol.DeleteTopic)
}

// DeleteAggregateTable implements operations.Operator.
func (c *Client) DeleteAggregateTable(ctx context.Context, t *catalog.Topic) error {
	err := c.deleteTopic(ctx, t.ID, protocol.DeleteAggregateTable)
	if errors.Is(err, errors.ErrUnsupported) { // such a server does not protect the table
		return c.DeleteTopic(ctx, t.ID)
	}
	return err
}

// AggregateNotice implements operations.Operator.
func (c *Client) AggregateNotice(ctx context.Context, rows *catalog.Topic) (string, error) {
	notice, err := callAt(ctx, rows.Partitions()[0].At, protocol.AggregateNotice, none{})
	if errors.Is(err, errors.ErrUnsupported) { // until the server is upgraded, its tables are read as that release reads them
		return "", nil
	}
	return notice, err
}

func (c *Client) deleteTopic(ctx context.Context, id engine.TopicID, op protocol.Op[protocol.At[none], none]) error {
	t := c.meta.topic(id)
	_, err := callTopic(ctx, t, op, none{})
	if err = c.changed(ctx, err); err == nil {
		c.o.Host.CallTopicHooks(t.Name, len(t.Parts), true)
	}
	return err
}

// ReserveProducerIDs implements engine.Topics.
func (c *Client) ReserveProducerIDs(ctx context.Context) (int64, error) {
	return call(ctx, c, protocol.ProducerIDs, none{})
}

// Infos implements engine.Topics. A dialed Log stores no partition.
func (c *Client) Infos(ctx context.Context, id engine.TopicID, stored bool) ([]engine.Info, error) {
	if stored {
		return nil, nil
	}
	list, err := callTopic(ctx, c.meta.topic(id), protocol.DescribeTopic, none{})
	if t := c.o.Catalog.ByID(id); t != nil && err == nil {
		infos := make(map[*partition]*engine.Info, len(list))
		for i := range list {
			if p, err := t.Partition(list[i].Number); err == nil { // otherwise it is new
				infos[p.At.(*partition)] = &list[i]
			}
		}
		neverLower(ctx, infos)
	}
	return list, err
}

// ReplicationFactor implements engine.Topics.
func (c *Client) ReplicationFactor(id engine.TopicID) int {
	if t := c.meta.topic(id); t != nil {
		return t.factor
	}
	return c.Server().ReplicationFactor
}

// MaxBatchBytes implements engine.Topics.
func (c *Client) MaxBatchBytes() int { return c.Server().MaxBatchBytes }

// Placements implements engine.Placer. It names no node, and no partition as offline.
func (c *Client) Placements(id engine.TopicID) []kafkatype.Placement {
	if t := c.meta.topic(id); t != nil {
		return make([]kafkatype.Placement, len(t.Parts))
	}
	return nil
}

// DeleteRecords implements operations.Operator.
func (c *Client) DeleteRecords(ctx context.Context, p *catalog.Partition, before base.Offset) error {
	_, err := callAt(ctx, p.At, protocol.DeleteRecords, before)
	if err == nil {
		p.At.(*partition).learn(protocol.OffsetRange{Low: before, High: before})
	}
	return err
}

// Retain implements operations.Operator.
func (c *Client) Retain(ctx context.Context, t *catalog.Topic) (engine.Retained, error) {
	return callAt(ctx, t.Partitions()[0].At, protocol.Retain, none{})
}

// Compact implements operations.Operator.
func (c *Client) Compact(ctx context.Context, t *catalog.Topic) (engine.Compacted, error) {
	return callAt(ctx, t.Partitions()[0].At, protocol.Compact, none{})
}

// PollErasure implements operations.Operator.
func (c *Client) PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error) {
	return call(ctx, c, protocol.PollErasure, id)
}

// Ends implements engine.Topics.
func (c *Client) Ends(ctx context.Context, id engine.TopicID) ([]base.Offset, error) {
	if err := c.Sync(ctx, ""); err != nil {
		return nil, err
	}
	t := c.o.Catalog.ByID(id)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	return fanout.Map(t.Partitions(), func(p *catalog.Partition) (base.Offset, error) { return p.End(ctx, false) })
}
