// Package topicconfig defines the settings of a topic: their defaults and limits, their Kafka properties, and
// their stored form. It does no I/O.
//
// Config and the enumerations mirror the root package's types, which document them. A new setting needs a field
// in both, a default, an entry in fields, and an entry with Kafka's description in internal/wire/properties.
package topicconfig

import (
	"cmp"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// The special values of durations and sizes.
const (
	Forever   time.Duration = -1
	AtOnce    time.Duration = -2 // an explicit zero
	Unlimited int64         = -1
)

// The limits of Config.
const (
	PartitionsMax        = 100_000
	ReplicationFactorMax = 64
	ShardsMax            = 1024
	MessageBytesMax      = 256 << 20
	minInSyncReplicasMax = 1<<15 - 1
)

// Config mirrors leat.TopicConfig. A zero field inherits. A standalone Log stores it as JSON, so the tags never change.
type Config struct {
	Partitions                int           `json:"partitions,omitempty"`
	ReplicationFactor         int           `json:"replication_factor,omitempty"`
	CleanupPolicy             CleanupPolicy `json:"cleanup_policy,omitempty"`
	Retention                 time.Duration `json:"retention_ns,omitempty"`
	RetentionBytes            int64         `json:"retention_bytes,omitempty"`
	MaxMessageBytes           int           `json:"max_message_bytes,omitempty"`
	MinCompactionLag          time.Duration `json:"min_compaction_lag_ns,omitempty"`
	MaxCompactionLag          time.Duration `json:"max_compaction_lag_ns,omitempty"`
	SegmentAge                time.Duration `json:"segment_age_ns,omitempty"`
	SegmentBytes              int64         `json:"segment_bytes,omitempty"`
	DeleteRetention           time.Duration `json:"delete_retention_ns,omitempty"`
	MinCleanableDirtyRatio    float64       `json:"min_cleanable_dirty_ratio,omitempty"`
	Compression               Compression   `json:"compression,omitempty"`
	TimestampType             TimestampType `json:"timestamp_type,omitempty"`
	MessageTimestampBeforeMax time.Duration `json:"message_timestamp_before_max_ns,omitempty"`
	MessageTimestampAfterMax  time.Duration `json:"message_timestamp_after_max_ns,omitempty"`
	MinInSyncReplicas         int           `json:"min_insync_replicas,omitempty"`
	DedicatedShards           int           `json:"dedicated_shards,omitempty"`
	Table                     bool          `json:"table,omitempty"`
	RowTTL                    time.Duration `json:"row_ttl_ns,omitempty"`
	RemoteStorage             bool          `json:"remote_storage,omitempty"`
	LocalRetention            time.Duration `json:"local_retention_ns,omitempty"`
	LocalRetentionBytes       int64         `json:"local_retention_bytes,omitempty"`
	RemoteCopyDisabled        bool          `json:"remote_copy_disabled,omitempty"`
	RemoteDeleteOnDisable     bool          `json:"remote_delete_on_disable,omitempty"`

	// Placed is set once every row of a table is known to be in the partition of its key. Users neither see nor set it.
	Placed bool `json:"placed,omitempty"`
	// Aggregate is set for the tables of an aggregate, which only it may write to. Users neither see nor set it.
	Aggregate bool `json:"aggregate,omitempty"`
	// KeysMoved is set once a topic has gained partitions while it may have had records. Users neither see nor set it.
	KeysMoved bool `json:"keys_moved,omitempty"`

	Spread bool  `json:"-"` // only for creating the topic
	Texts  Texts `json:"-"`
}

// KafkaRetention is the default retention of records and of offsets in Kafka, and in the releases up to 0.6.0.
const KafkaRetention = 7 * 24 * time.Hour

const messageTimestampAfterMaxDefault = time.Hour

// Default returns the built-in defaults.
func Default() Config {
	return Config{
		Partitions:                1,
		CleanupPolicy:             Delete,
		Retention:                 Forever,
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

// Inherit returns c with each zero field taken from parent.
func (c Config) Inherit(parent Config) Config {
	c.Partitions = cmp.Or(c.Partitions, parent.Partitions)
	c.ReplicationFactor = cmp.Or(c.ReplicationFactor, parent.ReplicationFactor)
	for i := range fields {
		fields[i].inherit(&c, &parent)
	}
	return c
}

// WithDefaults returns c with each zero field set to its built-in default. Apply the Log's defaults
// first: c.Inherit(defaults).WithDefaults().
func (c Config) WithDefaults() Config { return c.Inherit(Default()) }

// TimestampAhead returns how far ahead of the clock a timestamp is still plausible. Later
// timestamps were accepted under another config or a wrong clock. For a topic that accepts any
// timestamp, the default limit applies.
func (c *Config) TimestampAhead() time.Duration {
	if c.MessageTimestampAfterMax == Forever {
		return messageTimestampAfterMaxDefault
	}
	return c.MessageTimestampAfterMax
}

// TimestampBounds returns the MinTimestamp and MaxTimestamp of recordbatch.Limits at a time.
func (c *Config) TimestampBounds(now time.Time) (lo, hi int64) {
	bound := func(limit time.Duration, sign time.Duration) int64 {
		if limit == Forever {
			return 0
		}
		// Avoid 0, which means no bound. -1, the null timestamp, passes any bound.
		return cmp.Or(now.Add(sign*limit).UnixMilli(), -1)
	}
	return bound(c.MessageTimestampBeforeMax, -1), bound(c.MessageTimestampAfterMax, 1)
}

// Validate returns a *engine.ConfigError for the first invalid field. Zero fields are valid, and
// cross-field rules apply only to fields that are set; Validate the result of WithDefaults to check
// them all.
func (c Config) Validate() error {
	if c.Partitions < 0 || c.Partitions > PartitionsMax {
		return &engine.ConfigError{Property: "partitions", Value: strconv.Itoa(c.Partitions), Rule: "must be from 1 to 100000"}
	}
	if c.ReplicationFactor < 0 || c.ReplicationFactor > ReplicationFactorMax {
		return &engine.ConfigError{Property: "replication.factor", Value: strconv.Itoa(c.ReplicationFactor), Rule: "must be from 1 to 64"}
	}
	for i := range fields {
		p := &fields[i]
		if p.valid(&c) {
			continue
		}
		return &engine.ConfigError{Property: p.name, Value: p.show(&c), Rule: p.rule}
	}
	if c.MinCompactionLag > 0 && c.MaxCompactionLag > 0 && c.MinCompactionLag > c.MaxCompactionLag {
		return &engine.ConfigError{
			Property: "min.compaction.lag.ms",
			Value:    strconv.FormatInt(c.MinCompactionLag.Milliseconds(), 10),
			Rule:     "must not be greater than max.compaction.lag.ms, which is " + strconv.FormatInt(c.MaxCompactionLag.Milliseconds(), 10),
		}
	}
	if c.Table && c.CleanupPolicy != Compact && c.CleanupPolicy != 0 {
		return &engine.ConfigError{Property: TableProperty, Value: "true", Rule: "requires cleanup.policy compact, not " + c.CleanupPolicy.String() +
			"; to expire rows, set " + RowTTLProperty}
	}
	return nil
}
