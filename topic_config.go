package leat

import (
	"cmp"
	"strconv"
	"time"
)

const (
	// Forever is an unlimited duration, for the fields and functions that accept it.
	Forever time.Duration = -1

	// AtOnce is an explicit zero duration, for the [TopicConfig] fields that accept it. A plain 0
	// means "inherit".
	AtOnce time.Duration = -2

	// Unlimited is an unlimited size.
	Unlimited int64 = -1
)

// The limits of TopicConfig.
const (
	partitionsMax        = 100_000
	messageBytesMax      = 256 << 20
	minInSyncReplicasMax = 1<<15 - 1
)

const messageTimestampAfterMaxDefault = time.Hour

// TopicConfig configures a topic. A zero field inherits from Config.TopicDefaults or, if that is
// also zero, takes the default documented on the field. Durations must be whole milliseconds; sizes
// are in bytes.
//
// Every field except Partitions and ReplicationFactor corresponds to the topic property named on
// the field; [TopicConfig.SetProperty] and [TopicConfig.Properties] convert between the two. A Log
// stores the config as JSON, with durations in nanoseconds and field names that never change.
type TopicConfig struct {
	// Partitions is the number of partitions, 1 to 100,000. Default 1.
	Partitions int `json:"partitions,omitempty"`

	// ReplicationFactor is the number of nodes that store each partition: 1 to 64, and at most the
	// number of nodes when the topic is created. It defaults to the cluster's replication factor;
	// on a standalone Log it is always 1. After creation, change it with [Log.SetReplicationFactor]
	// or [Log.SetDefaultReplicationFactor]. [Topic.Config] returns the current value.
	ReplicationFactor int `json:"replication_factor,omitempty"`

	// CleanupPolicy determines how old records are removed. Default Delete. Kafka's cleanup.policy.
	CleanupPolicy CleanupPolicy `json:"cleanup_policy,omitempty"`

	// Retention is the minimum time a record is kept, measured from its timestamp, under
	// CleanupPolicy Delete or CompactDelete: at least 1 ms, or Forever. Default 7 days. Kafka's
	// retention.ms, where -1 is Forever.
	//
	// A table is always compacted, so Retention and RetentionBytes have no effect on it, and setting
	// them logs a warning. Use RowTTL to expire rows.
	Retention time.Duration `json:"retention_ns,omitempty"`

	// RetentionBytes is the size above which a partition's oldest records are deleted, under
	// CleanupPolicy Delete or CompactDelete: at least 1, or Unlimited, the default. Kafka's
	// retention.bytes.
	RetentionBytes int64 `json:"retention_bytes,omitempty"`

	// MaxMessageBytes is the maximum size of a stored record batch, after compression and including
	// its header: 1 byte to 256 MiB. Default 1,048,588. Kafka's max.message.bytes.
	MaxMessageBytes int `json:"max_message_bytes,omitempty"`

	// MinCompactionLag is the minimum time a record stays uncompacted: at least 1 ms, or AtOnce,
	// the default. Kafka's min.compaction.lag.ms.
	MinCompactionLag time.Duration `json:"min_compaction_lag_ns,omitempty"`

	// MaxCompactionLag is the time after which a record is compacted even if MinCleanableDirtyRatio
	// has not been reached: at least 1 ms and at least MinCompactionLag, or Forever, the default.
	// Kafka's max.compaction.lag.ms, where 9223372036854775807 is Forever.
	MaxCompactionLag time.Duration `json:"max_compaction_lag_ns,omitempty"`

	// SegmentAge and SegmentBytes define the equivalent of Kafka's active segment: the records
	// written within SegmentAge, up to SegmentBytes. Background compaction skips these records so
	// that caught-up consumers see every value; [Topic.Compact] includes them.
	//
	// SegmentAge is at least 1 ms, or Forever, and is capped at MaxCompactionLag. Default 10
	// minutes. Kafka's segment.ms, where 9223372036854775807 is Forever.
	SegmentAge time.Duration `json:"segment_age_ns,omitempty"`

	// SegmentBytes limits the size of each partition's active segment (see SegmentAge): 1 to
	// 2,147,483,647. Default 16 MiB. Kafka's segment.bytes.
	SegmentBytes int64 `json:"segment_bytes,omitempty"`

	// DeleteRetention is how long compaction keeps a tombstone, a record with a nil value: at least
	// 1 ms, or AtOnce. To see every deletion, a consumer that reads from the start must catch up
	// within this time. Default 24 hours. Kafka's delete.retention.ms.
	DeleteRetention time.Duration `json:"delete_retention_ns,omitempty"`

	// MinCleanableDirtyRatio is the fraction of a partition that must have been written since the
	// last compaction before it is compacted again: in (0, 1], or -1 for no minimum. Default 0.5.
	// Kafka's min.cleanable.dirty.ratio, where 0 corresponds to -1. Unlike in Kafka, a partition below
	// the ratio is compacted too, but at most hourly; see "Compaction" in docs/how-to/operations.md.
	MinCleanableDirtyRatio float64 `json:"min_cleanable_dirty_ratio,omitempty"`

	// Compression is the codec of stored batches. Default ProducerCompression. Kafka's
	// compression.type.
	Compression Compression `json:"compression,omitempty"`

	// TimestampType selects the source of record timestamps. Default CreateTime. Kafka's
	// message.timestamp.type.
	TimestampType TimestampType `json:"timestamp_type,omitempty"`

	// MessageTimestampBeforeMax is how far a producer's timestamp may be behind the Log's clock: at
	// least 1 ms, or Forever, the default. It has no effect with LogAppendTime. Kafka's
	// message.timestamp.before.max.ms, where 9223372036854775807 is Forever.
	MessageTimestampBeforeMax time.Duration `json:"message_timestamp_before_max_ns,omitempty"`

	// MessageTimestampAfterMax is how far a producer's timestamp may be ahead of the Log's clock:
	// at least 1 ms, or Forever. It has no effect with LogAppendTime. Default 1 hour. Kafka's
	// message.timestamp.after.max.ms, where 9223372036854775807 is Forever.
	MessageTimestampAfterMax time.Duration `json:"message_timestamp_after_max_ns,omitempty"`

	// MinInSyncReplicas is the number of live replicas that a write with acks=all requires: 1 to
	// 32,767. Default 1. A standalone Log stores and reports it but does not enforce it. Kafka's
	// min.insync.replicas.
	MinInSyncReplicas int `json:"min_insync_replicas,omitempty"`

	// DedicatedShards is the number of Raft groups that replicate only this topic's partitions: 1
	// to 1,024, or -1, the default, to share Raft groups with other topics. It takes effect when
	// the topic is created. A standalone Log stores and reports it but otherwise ignores it. The
	// property is leat.dedicated.shards.
	DedicatedShards int `json:"dedicated_shards,omitempty"`

	// Table materializes the topic as a [Table]: the latest record of each key is a row that
	// [Log.Table] and transactions can look up by key. A table requires CleanupPolicy Compact,
	// stores the latest records twice on disk, and has a fixed partition count. The setting is not
	// inherited, and in a cluster it cannot be altered after creation. The property is leat.table.
	Table bool `json:"table,omitempty"`

	// RowTTL makes the rows of a table expire this long after their record's timestamp: at least 1 ms.
	// [Tx.PutWithTTL] and [ExpiresAt] override it for a row. With Forever, only such rows expire. With
	// 0, the default, no row does. The setting is not inherited. The property is leat.row.ttl.ms, where
	// -1 is Forever.
	//
	// Reads skip a row from its deadline on, by the Config.Clock of the reading node. The partition's
	// leader then deletes it with a tombstone, normally within a second. A transaction checks all rows
	// against one time, and deletes the expired rows that it finds in its own commit, so transactions
	// stay serializable even if clocks differ.
	//
	// A change applies to existing rows: a shorter TTL can expire them at once, and a longer one restores
	// expired rows that are not deleted yet. [Table.Watch] and [Table.Changes] do not report restored
	// rows. In a cluster, all nodes must support the setting.
	RowTTL time.Duration `json:"row_ttl_ns,omitempty"`

	// texts holds the property values that Kafka clients set and the fields cannot represent.
	texts configTexts
}

// defaultTopicConfig returns the built-in defaults.
func defaultTopicConfig() TopicConfig {
	return TopicConfig{
		Partitions:                1,
		CleanupPolicy:             Delete,
		Retention:                 7 * 24 * time.Hour,
		RetentionBytes:            Unlimited,
		MaxMessageBytes:           1_048_588,
		MinCompactionLag:          AtOnce,
		MaxCompactionLag:          Forever,
		SegmentAge:                10 * time.Minute,
		SegmentBytes:              16 << 20,
		DeleteRetention:           24 * time.Hour,
		MinCleanableDirtyRatio:    0.5,
		Compression:               ProducerCompression,
		TimestampType:             CreateTime,
		MessageTimestampBeforeMax: Forever,
		MessageTimestampAfterMax:  messageTimestampAfterMaxDefault,
		MinInSyncReplicas:         1,
		DedicatedShards:           -1,
	}
}

// inherit returns c with each zero field taken from parent.
func (c TopicConfig) inherit(parent TopicConfig) TopicConfig {
	c.Partitions = cmp.Or(c.Partitions, parent.Partitions)
	c.ReplicationFactor = cmp.Or(c.ReplicationFactor, parent.ReplicationFactor)
	for i := range topicProperties {
		topicProperties[i].inherit(&c, &parent)
	}
	return c
}

// withDefaults returns c with each zero field set to its built-in default. Apply the Log's defaults
// first: c.inherit(defaults).withDefaults().
func (c TopicConfig) withDefaults() TopicConfig { return c.inherit(defaultTopicConfig()) }

// timestampAhead returns how far ahead of the clock a timestamp is still plausible. Later
// timestamps were accepted under another config or a wrong clock. For a topic that accepts any
// timestamp, the default limit applies.
func (c *TopicConfig) timestampAhead() time.Duration {
	if c.MessageTimestampAfterMax == Forever {
		return messageTimestampAfterMaxDefault
	}
	return c.MessageTimestampAfterMax
}

// validate returns a *ConfigError for the first invalid field. Zero fields are valid, and
// cross-field rules apply only to fields that are set; validate the result of withDefaults to check
// them all.
func (c TopicConfig) validate() error {
	if c.Partitions < 0 || c.Partitions > partitionsMax {
		return &ConfigError{Property: "partitions", Value: strconv.Itoa(c.Partitions), Rule: "must be from 1 to 100000"}
	}
	if c.ReplicationFactor < 0 || c.ReplicationFactor > replicationFactorMax {
		return &ConfigError{Property: "replication.factor", Value: strconv.Itoa(c.ReplicationFactor), Rule: "must be from 1 to 64"}
	}
	for i := range topicProperties {
		p := &topicProperties[i]
		if p.valid(&c) {
			continue
		}
		return &ConfigError{Property: p.name, Value: p.show(&c), Rule: p.rule}
	}
	if c.MinCompactionLag > 0 && c.MaxCompactionLag > 0 && c.MinCompactionLag > c.MaxCompactionLag {
		return &ConfigError{
			Property: "min.compaction.lag.ms",
			Value:    strconv.FormatInt(c.MinCompactionLag.Milliseconds(), 10),
			Rule:     "must not be greater than max.compaction.lag.ms, which is " + strconv.FormatInt(c.MaxCompactionLag.Milliseconds(), 10),
		}
	}
	if c.Table && c.CleanupPolicy != Compact && c.CleanupPolicy != 0 {
		return &ConfigError{Property: tableProperty, Value: "true", Rule: "requires cleanup.policy compact, not " + c.CleanupPolicy.String() +
			"; to expire rows, set " + rowTTLProperty}
	}
	return nil
}
