package catalog

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// OwnedByLog reports whether the topic stores the Log's own state. Releases up to 08a06da let users create a topic with
// the name of the table of schedules. Unless that is a table, it remains theirs to read and to delete.
func (t *Topic) OwnedByLog() bool { return ownedByLog(t.Name, t.Given().Table) }

func ownedByLog(name string, table bool) bool {
	return IsInternal(name) && (table || name != engine.SchedulesTopic)
}

// internalConfig returns the config of a new internal topic. It overrides every default of the Log that could affect
// how the state is kept.
func internalConfig(name string, partitions int) topicconfig.Config {
	cfg := topicconfig.Default()
	cfg.Partitions, cfg.CleanupPolicy = partitions, topicconfig.Compact
	if name == engine.SchedulesTopic {
		cfg.Table, cfg.Retention = true, topicconfig.Forever
	} else {
		cfg.SegmentAge, cfg.SegmentBytes = 0, 0 // inherited; see Catalog.set
	}
	return cfg
}

// protectInternal overrides the stored settings with which an internal table that a user has created would lose or
// reject rows.
func protectInternal(name string, cfg topicconfig.Config) topicconfig.Config {
	if cfg.Table && IsInternal(name) {
		cfg.RowTTL, cfg.MaxMessageBytes = 0, max(cfg.MaxMessageBytes, topicconfig.Default().MaxMessageBytes)
	}
	return cfg
}
