package leat

import (
	"cmp"
	"math"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/groupconfig"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/kafka"
)

// Defaults implements engine.Host.
func (h host) Defaults() engine.Defaults {
	d := engine.Defaults{AsOf: h.l.cfg.Clock.Now().UTC(), Topics: make(map[string]string), OffsetsRetentionMinutes: (*groupconfig.Config)(&h.l.cfg.Groups).RetentionMinutes(h.l.configs)}
	for _, e := range topicConfigEntries(h.l, &topicconfig.Config{}) {
		if backup.Inheritable(e.Name) {
			d.Topics[e.Name] = e.Values[0].Value
		}
	}
	return d
}

// RestoredSettings implements engine.Host. Where this Log's default differs from the source's, the
// source's value becomes the topic's own. An explicit Config.TopicDefaults takes precedence unless
// it would delete records that the source keeps.
func (h host) RestoredSettings(topic string, s engine.Settings, source engine.Defaults) engine.Settings {
	if catalog.IsInternal(topic) {
		return s // internal topics set their own cleanup policy
	}
	logger := h.l.cfg.Logger.With("topic", topic)
	c := h.l.catalog.ConfigOf(topic, s)
	restored := make(map[string]string)
	for _, e := range topicConfigEntries(h.l, &c) {
		value, ok := source.Topics[e.Name]
		if !ok || !overrides(e.Name, value, e.Values[0]) {
			continue
		}
		next := c
		err := cmp.Or(next.SetKafkaProperty(e.Name, value), next.Validate())
		if err != nil {
			logger.Warn("restore: inherited config rejected", "property", e.Name, "value", value, "err", err)
			continue
		}
		if e.Name == "max.message.bytes" && h.l.cfg.Cluster != nil {
			next.MaxMessageBytes = min(next.MaxMessageBytes, cluster.MaxBatchBytes)
		}
		c, restored[e.Name] = next, value
	}
	if len(restored) > 0 {
		logger.Info("restore: inherited configs set on the topic", "configs", restored)
	}
	effective, age := h.l.catalog.Effective(c), h.l.cfg.Clock.Now().Sub(source.AsOf)
	if effective.CleanupPolicy.Deletes() && effective.Retention != Forever && age > effective.Retention {
		logger.Warn("restore: the backup is older than the topic's retention; raise retention.ms before the next retention check to keep its records",
			"age", age.Round(time.Second), "retention", effective.Retention)
	}
	return c.Settings()
}

// overrides reports whether the source's default of a property replaces the value that a topic has
// in this Log.
func overrides(name, source string, here kafka.ConfigValue) bool {
	p := properties.Topic(name)
	switch {
	case here.Source == kmsg.ConfigSourceDynamicTopicConfig, p.Normal(source) == p.Normal(here.Value):
		return false
	case here.Source == kmsg.ConfigSourceDefaultConfig:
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
