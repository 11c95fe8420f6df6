package topicconfig

import (
	"encoding/json"
	"log/slog"

	"github.com/leatlog/leat/internal/engine"
)

// These properties stand for Config.Placed, Config.Aggregate and Config.KeysMoved in an engine.Settings.
const (
	PlacedProperty    = "leat.table.placed"
	AggregateProperty = "leat.table.aggregate"
	KeysMovedProperty = "leat.keys.moved"
)

// Settings returns c in the form that an engine keeps.
func (c Config) Settings() engine.Settings {
	c = withTablePolicy(c)
	s := engine.Settings{Partitions: c.Partitions, Factor: c.ReplicationFactor, Properties: c.Written()}
	if c.Placed {
		s.Properties[PlacedProperty] = "true"
	}
	if c.Aggregate {
		s.Properties[AggregateProperty] = "true"
	}
	if c.KeysMoved {
		s.Properties[KeysMovedProperty] = "true"
	}
	return s
}

// FromSettings is the inverse of Settings. It logs and skips a property that it cannot set, because another node
// may run a newer version that has more properties.
func FromSettings(topic string, s engine.Settings, logger *slog.Logger) Config {
	c := Config{Partitions: s.Partitions, ReplicationFactor: s.Factor}
	for name, value := range s.Properties {
		if name == PlacedProperty {
			c.Placed = value == "true"
		} else if name == AggregateProperty {
			c.Aggregate = value == "true"
		} else if name == KeysMovedProperty {
			c.KeysMoved = value == "true"
		} else if err := c.SetKafkaProperty(name, value); err != nil {
			logger.Warn("ignoring topic property not supported by this version", "topic", topic, "property", name, "err", err)
		}
	}
	return withTablePolicy(c)
}

// withTablePolicy makes compaction a table's own setting. TopicDefaults can differ between nodes and
// restarts, and an inherited delete policy would let retention remove rows. Earlier versions stored
// tables without a policy, so this applies when settings are read as well as when they are written.
func withTablePolicy(c Config) Config {
	if c.Table && c.CleanupPolicy == 0 {
		c.CleanupPolicy = Compact
	}
	return c
}

// Encode returns c in the form that a standalone Log stores.
func (c Config) Encode() (engine.Stored, error) {
	b, err := json.Marshal(c)
	return engine.Stored{Config: b, Texts: c.Texts.all()}, err
}

// Decode is the inverse of Encode.
func Decode(s engine.Stored) (Config, error) {
	var c Config
	err := json.Unmarshal(s.Config, &c)
	c.Texts = textsOf(s.Texts)
	// Earlier versions had no fields for these properties. A value that is rejected now had no effect then.
	for _, p := range remoteFields {
		if text, ok := s.Texts[p.name]; ok && p.show(&c) == p.show(&Config{}) {
			p.set(&c, text)
		}
	}
	return c, err
}
