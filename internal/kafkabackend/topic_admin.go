package kafkabackend

import (
	"cmp"
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

func (b *backend) Topic(name string) kafka.Topic {
	return b.wrap(b.o.Admin.Catalog.Topic(name))
}

func (b *backend) TopicByID(id [16]byte) kafka.Topic {
	return b.wrap(b.o.Admin.Catalog.ByID(id))
}

func (b *backend) topicName(id [16]byte) string {
	if t := b.o.Admin.Catalog.ByID(id); t != nil {
		return t.Name
	}
	return ""
}

// wrap converts t to a kafka.Topic, preserving nil.
func (b *backend) wrap(t *catalog.Topic) kafka.Topic {
	if t == nil {
		return nil
	}
	return topic{b, t}
}

func (b *backend) Topics() []kafka.Topic {
	all := b.o.Admin.Catalog.All()
	topics := make([]kafka.Topic, len(all))
	for i, t := range all {
		topics[i] = topic{b, t}
	}
	return topics
}

func (b *backend) UseTopic(ctx context.Context, name string, create bool) (kafka.Topic, error) {
	if err := catalog.ValidateTopicName(name); err != nil {
		return nil, err
	}
	if !create || catalog.IsInternal(name) { // the Log creates internal topics on demand
		return nil, engine.WithTopic(name, engine.ErrUnknownTopic)
	}
	if err := b.checkCollision(name); err != nil {
		return nil, err
	}
	t, err := b.o.Admin.ForProduce(ctx, name, topicconfig.Config{Spread: true})
	return b.wrap(t), err
}

func (b *backend) MakesTopics() bool { return b.o.Admin.AutoCreate }

func (b *backend) CheckNewTopic(name string) error {
	if b.o.Admin.Catalog.Topic(name) != nil {
		return engine.WithTopic(name, engine.ErrTopicExists)
	}
	if err := catalog.ValidateNewTopicName(name); err != nil {
		return err
	}
	return b.checkCollision(name)
}

// checkCollision rejects a name that differs from an existing topic's only in '.' and '_'. Only
// Kafka clients rely on this rule; the Go API allows such names.
func (b *backend) checkCollision(name string) error {
	if other := b.o.Admin.Catalog.Colliding(name); other != "" {
		return &kafkatype.Error{Code: kafkatype.InvalidTopic, Text: fmt.Sprintf("Topic '%s' collides with existing topic: %s", name, other)}
	}
	return nil
}

func (b *backend) CreateTopic(ctx context.Context, n kafka.NewTopic, validateOnly bool) (created kafka.CreatedTopic, err error) {
	if err := b.Broker.CheckPlacement(n.ReplicationFactor, n.Assignment); err != nil {
		return created, err
	}
	cfg := topicconfig.Config{Partitions: int(max(n.Partitions, int32(len(n.Assignment)), 0)), Spread: true}
	cfg.ReplicationFactor = int(max(n.ReplicationFactor, 0))
	name := n.Name
	for _, p := range n.Configs {
		if p.Value == nil {
			continue
		}
		if err := cfg.SetKafkaProperty(p.Name, *p.Value); err != nil {
			return created, engine.WithTopic(name, err)
		}
	}
	t, err := b.o.Admin.Create(ctx, name, cfg, validateOnly)
	if err != nil {
		return created, err
	}
	effective := b.o.Admin.Catalog.Effective(cfg)
	created = kafka.CreatedTopic{Partitions: effective.Partitions, ReplicationFactor: cmp.Or(effective.ReplicationFactor, b.o.Engine.ReplicationFactor(engine.TopicID{})),
		Configs: cfg.Entries(b.o.Admin.Catalog.Defaults())}
	if t != nil {
		created.ID = t.ID
	}
	return created, nil
}

func (b *backend) DeleteTopic(ctx context.Context, t kafka.Topic, ofAggregate bool) error {
	if err := b.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer b.o.Calls.End()
	if b.o.DisableTopicDeletion {
		return &kafkatype.Error{Code: kafkatype.TopicDeletionDisabled, Text: "topic deletion is disabled (delete.topic.enable=false)"}
	}
	entry := t.(topic).entry // never a newer topic with the same name
	if ofAggregate {
		return b.o.Operator.DeleteAggregateTable(ctx, entry)
	}
	return b.o.Admin.Delete(ctx, entry)
}

func (b *backend) AddPartitions(ctx context.Context, name string, total int32, assignment [][]int32, validateOnly bool) error {
	if err := b.Broker.CheckPlacement(1, assignment); err != nil {
		return err
	}
	if assignment != nil {
		t, err := b.o.Admin.Lookup(ctx, name)
		if err != nil {
			return err
		}
		if added := int(total) - len(t.Partitions()); added != len(assignment) {
			return &kafkatype.Error{Code: kafkatype.InvalidReplicaAssignment,
				Text: fmt.Sprintf("Attempted to add %d additional partition(s), but only %d assignment(s) were specified.", added, len(assignment))}
		}
	}
	return b.o.Admin.AddPartitions(ctx, name, int(total), validateOnly)
}

func (b *backend) DeleteRecords(ctx context.Context, t kafka.Topic, partition int32, before base.Offset) (base.Offset, error) {
	p, err := t.(topic).entry.Partition(partition)
	if err != nil {
		return 0, err
	}
	if before == -1 {
		_, before, err = p.LeaderBounds(ctx)
		if err != nil {
			return 0, err
		}
	}
	if err := b.o.Maintenance.DeleteRecords(ctx, p, before); err != nil {
		return 0, err
	}
	return p.At.LogStart(), nil
}
