package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// handleTopics registers the changes of topics, all of which catalog.Admin validates again.
func (s *Server) handleTopics() {
	handle(s, protocol.CreateTopic, func(c *call, q *protocol.NewTopic) (none, error) { return none{}, c.createTopic(q) })
	onPartition(s, protocol.AlterTopic, aclAlterConfigs, func(c *call, p *catalog.Partition, q protocol.Swap) (none, error) {
		defer c.events.show(p.Topic)
		return none{}, c.Topics.Alter(c.Ctx, p.Topic, func(cfg *topicconfig.Config) (err error) {
			if now := cfg.Settings(); now.Partitions != q.Old.Partitions || now.Factor != q.Old.Factor || !maps.Equal(now.Properties, q.Old.Properties) {
				return protocol.ErrStale
			}
			if q.New.Factor != q.Old.Factor { // like a reassignment
				if err := c.need(access.OnCluster(aclAlter)); err != nil {
					return err
				}
			}
			*cfg, err = configOf(q.New)
			return err
		}, false)
	})
	onPartition(s, protocol.AddPartitions, aclAlter, func(c *call, p *catalog.Partition, total int) (none, error) {
		return none{}, c.mutate(total-len(p.Topic.Partitions()), func() error { return c.Topics.AddPartitions(c.Ctx, p.Topic.Name, total, false) })
	})
	onPartition(s, protocol.DeleteTopic, aclDelete, func(c *call, p *catalog.Partition, _ none) (none, error) {
		return none{}, c.deleteTopic(p.Topic, c.Topics.Delete)
	})
	onPartition(s, protocol.DeleteAggregateTable, aclDelete, func(c *call, p *catalog.Partition, _ none) (none, error) {
		return none{}, c.deleteTopic(p.Topic, c.Operator.DeleteAggregateTable)
	})
	onPartition(s, protocol.AggregateNotice, aclRead, func(c *call, p *catalog.Partition, _ none) (string, error) {
		return c.Operator.AggregateNotice(c.Ctx, p.Topic)
	})
	onPartition(s, protocol.DescribeTopic, aclDescribe, func(c *call, p *catalog.Partition, _ none) ([]engine.Info, error) {
		return c.Engine.Infos(c.Ctx, p.Topic.ID, false)
	})
	onPartition(s, protocol.Retain, aclAlter, func(c *call, p *catalog.Partition, _ none) (engine.Retained, error) {
		return c.Operator.Retain(c.Ctx, p.Topic)
	})
	onPartition(s, protocol.Compact, aclAlter, func(c *call, p *catalog.Partition, _ none) (engine.Compacted, error) {
		return c.Operator.Compact(c.Ctx, p.Topic)
	})
	handle(s, protocol.PollErasure, func(c *call, id *string) ([]eraseapi.Status, error) {
		if err := c.need(access.OnCluster(aclAlter)); err != nil {
			return nil, err
		}
		if len(*id) == 0 || len(*id) > eraseapi.IDBytesMax {
			return nil, malformed("id of the erasure must have 1 to %d bytes", eraseapi.IDBytesMax)
		}
		return c.Operator.PollErasure(c.Ctx, *id)
	})
}

func (c *call) createTopic(q *protocol.NewTopic) error {
	if err := catalog.ValidateNewTopicName(q.Name); err != nil {
		return err
	}
	cfg, err := configOf(q.Settings)
	if err = cmp.Or(c.Conn.AuthorizeCreate(c.Ctx, q.Name), err); err != nil {
		return err
	}
	cfg.Spread = q.Spread
	return c.mutate(c.Topics.Catalog.Effective(cfg).Partitions, func() error {
		t, err := c.Topics.Create(c.Ctx, q.Name, cfg, false)
		c.events.show(t)
		return err
	})
}

func (c *call) deleteTopic(t *catalog.Topic, remove func(context.Context, *catalog.Topic) error) error {
	if c.DisableTopicDeletion {
		return fmt.Errorf("%w: topic deletion is disabled on the server (delete.topic.enable)", engine.ErrDenied)
	}
	return c.mutate(len(t.Partitions()), func() error { return remove(c.Ctx, t) })
}

// mutate makes a change that creates or deletes partitions, within the client's quota.
func (c *call) mutate(partitions int, change func() error) error {
	c.mutating <- struct{}{} // concurrent calls would all pass before the first is charged
	defer func() { <-c.mutating }()
	err := c.Conn.Throttle(c.Ctx, access.Mutations)
	if err == nil {
		err = change()
	}
	if err == nil {
		c.Conn.Charge(access.Mutations, float64(partitions))
	}
	return err
}

// configOf is topicconfig.FromSettings, but rejects what that ignores.
func configOf(s engine.Settings) (topicconfig.Config, error) {
	cfg := topicconfig.Config{Partitions: s.Partitions, ReplicationFactor: s.Factor}
	for name, value := range s.Properties {
		if name == topicconfig.PlacedProperty || name == topicconfig.KeysMovedProperty { // a client returns them as it has received them
			continue
		}
		if name == topicconfig.AggregateProperty {
			cfg.Aggregate = true
		} else if err := cfg.SetKafkaProperty(name, value); err != nil {
			return cfg, err
		}
	}
	return cfg, nil
}
