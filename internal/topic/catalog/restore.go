package catalog

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Inherited returns the values that topics inherit from this Log, for a backup to record.
func (c *Catalog) Inherited() map[string]string {
	values := make(map[string]string)
	for _, e := range new(topicconfig.Config).Entries(c.Defaults()) {
		if properties.Inheritable(e.Name) {
			values[e.Name] = e.Values[0].Value
		}
	}
	return values
}

// Restored returns the settings that make a topic from a backup behave as it did in its source, but with
// batches of at most batchBytesMax.
//
// The Log already has the source's deletion policy. Where its default still differs from the source's, the
// source's value becomes the topic's own. An explicit Config.TopicDefaults takes precedence unless
// it would delete records that the source keeps.
func (c *Catalog) Restored(topic string, s engine.Settings, source engine.Defaults, now time.Time, batchBytesMax int) engine.Settings {
	if ownedByLog(topic, c.ConfigOf(topic, s).Table) {
		return s // internal topics set their own cleanup policy
	}
	logger := c.logger.With("topic", topic)
	cfg := c.ConfigOf(topic, s)
	var restored []string
	for _, e := range cfg.Entries(c.Defaults()) {
		value, ok := source.Topics[e.Name]
		if !ok || !overrides(e.Name, value, e.Values[0]) {
			continue
		}
		next := cfg
		err := cmp.Or(next.SetKafkaProperty(e.Name, value), next.Validate())
		if err != nil {
			logger.Warn("restore: inherited config rejected", "property", e.Name, "value", value, "err", err)
			continue
		}
		if e.Name == "max.message.bytes" {
			next.MaxMessageBytes = min(next.MaxMessageBytes, batchBytesMax)
		}
		cfg, restored = next, append(restored, e.Name+"="+value)
	}
	if len(restored) > 0 {
		logger.Info("restore: inherited configs set on the topic", "configs", strings.Join(restored, " "))
	}
	effective, age := c.Effective(cfg), now.Sub(source.AsOf)
	if effective.CleanupPolicy.Deletes() && effective.Retention != topicconfig.Forever && age > effective.Retention {
		logger.Warn("restore: the backup is older than the topic's retention; raise retention.ms before the next retention check to keep its records",
			"age", age.Round(time.Second), "retention", effective.Retention)
	}
	return cfg.Settings()
}

// overrides reports whether the source's default of a property replaces the value that a topic has
// in this Log.
func overrides(name, source string, here kafkatype.ConfigValue) bool {
	p := properties.Topic(name)
	switch {
	case here.Source == kmsg.ConfigSourceDynamicTopicConfig, p.Normal(source) == p.Normal(here.Value):
		return false
	case here.Source == kmsg.ConfigSourceDefaultConfig && name != "retention.ms": // a chosen retention is in the policy
		return true
	}
	switch name {
	case "cleanup.policy": // each policy deletes records that another one keeps
		return true
	case "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms":
		return retentionLimit(source) > retentionLimit(here.Value)
	}
	return false
}

// retentionLimit parses a number of milliseconds or bytes. A negative value means no limit.
func retentionLimit(value string) int64 {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < 0 {
		return math.MaxInt64
	}
	return n
}
