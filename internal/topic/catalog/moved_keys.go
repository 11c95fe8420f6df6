package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// A topic with records cannot both gain partitions and be compacted, in either order. A key's tombstone would go to another
// partition than its value, which would then never be deleted.

// emptinessTimeout bounds how long a topic that is not compacted waits for its leaders before it gains partitions.
const emptinessTimeout = 2 * time.Second

// moveKeys precedes the growth of a topic to total partitions. If the topic has records, it stores
// topicconfig.Config.KeysMoved, or returns a ConfigError if the topic is compacted.
func (a *Admin) moveKeys(ctx context.Context, t *Topic, total int, validateOnly bool) error {
	if t.Config().CleanupPolicy.Compacts() {
		empty, err := t.isEmpty(ctx)
		if empty || err != nil {
			return err
		}
	} else if t.Given().KeysMoved || t.isKnownEmpty(ctx) {
		return nil
	}
	// The mark is stored first, and by the change that checks the policy. So of a concurrent growth and a change to
	// compaction, the later one sees the other.
	return a.Alter(ctx, t, func(cfg *topicconfig.Config) error {
		if a.Catalog.Effective(*cfg).CleanupPolicy.Compacts() {
			return &engine.ConfigError{Property: "partitions", Value: fmt.Sprint(total), Rule: fmt.Sprintf("must stay %d: the topic "+
				"is compacted and has records, whose keys would move; copy it to a new topic with more partitions", len(t.Partitions()))}
		}
		cfg.KeysMoved = true
		return nil
	}, validateOnly)
}

// checkMovedKeys returns a ConfigError if a topic that starts to be compacted has keys that have moved. A topic that becomes a
// table is exempt, because the engine then checks the partition of each record.
func (t *Topic) checkMovedKeys(ctx context.Context, cfg topicconfig.Config, policy topicconfig.CleanupPolicy) error {
	if !cfg.KeysMoved || cfg.Table {
		return nil
	}
	empty, err := t.isEmpty(ctx)
	if empty || err != nil {
		return err
	}
	return &engine.ConfigError{Property: "cleanup.policy", Value: policy.String(), Rule: "must stay delete: the topic has gained partitions " +
		"while it had records, so a tombstone could not delete the earlier records of its key; copy it to a new compacted topic"}
}

// isKnownEmpty is isEmpty for a caller that must not fail because a partition is offline.
func (t *Topic) isKnownEmpty(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, emptinessTimeout)
	defer cancel()
	empty, err := t.isEmpty(ctx)
	return empty && err == nil
}

func (t *Topic) isEmpty(ctx context.Context) (bool, error) {
	for _, p := range t.Partitions() {
		low, end, err := p.LeaderBounds(ctx)
		if err != nil || low < end {
			return false, err
		}
	}
	return true, nil
}
