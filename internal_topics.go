package leat

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine"
)

// offsetsTopic is the internal topic that stores group state.
const offsetsTopic = engine.OffsetsTopic

// transactionsTopic is the internal topic that stores transaction state.
const transactionsTopic = engine.TransactionsTopic

// internalTopic returns a coordinator's state topic, or nil if it does not exist and create is
// false.
func (l *Log) internalTopic(ctx context.Context, name string, partitions int, create bool) (*Topic, error) {
	if t := l.catalog.topic(name); t != nil || !create {
		return t, nil
	}
	t, err := l.createTopic(ctx, name, internalTopicConfig(partitions), false)
	if errors.Is(err, ErrTopicExists) {
		t, err = l.Topic(ctx, name) // created concurrently
	}
	return t, err
}

// internalTopicConfig returns the config of a coordinator's state topic. It overrides every topic
// default that could affect how the state is kept.
func internalTopicConfig(partitions int) TopicConfig {
	c := defaultTopicConfig()
	c.Partitions = partitions
	c.CleanupPolicy = Compact
	c.SegmentAge, c.SegmentBytes = 0, 0 // inherited; see Topic.set
	return c
}
