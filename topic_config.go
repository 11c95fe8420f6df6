package leat

import (
	"time"

	"github.com/leatlog/leat/internal/topic/topicconfig"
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

// TopicConfig configures a topic. A zero field inherits from Config.TopicDefaults or, if that is
// also zero, from the stored deletion policy (see [Config]) or the default documented on the field.
// Durations must be whole milliseconds; sizes are in bytes.
//
// A topic keeps its records until you set Retention or RetentionBytes, or compact it.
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
	// CleanupPolicy Delete or CompactDelete: at least 1 ms, or Forever, the default. Kafka's
	// retention.ms, where -1 is Forever.
	//
	// A table is always compacted, so Retention and RetentionBytes have no effect on it, and setting
	// them logs a warning. Use RowTTL to expire rows.
	Retention time.Duration `json:"retention_ns,omitempty"`

	// RetentionBytes is the size above which a partition's oldest records are deleted, under
	// CleanupPolicy Delete or CompactDelete: at least 1, or Unlimited, the default. It counts
	// [PartitionInfo.Bytes], which can be several times the disk space. Kafka's retention.bytes.
	RetentionBytes int64 `json:"retention_bytes,omitempty"`

	// MaxMessageBytes is the maximum size of a stored record batch, after compression and including
	// its header: 1 byte to 256 MiB. Default 1,048,588. Kafka's max.message.bytes.
	MaxMessageBytes int `json:"max_message_bytes,omitempty"`

	// MinCompactionLag is the minimum time a record stays uncompacted: at least 1 ms, or AtOnce,
	// the default. Kafka's min.compaction.lag.ms.
	MinCompactionLag time.Duration `json:"min_compaction_lag_ns,omitempty"`

	// MaxCompactionLag is the time after which a record is compacted even if MinCleanableDirtyRatio
	// has not been reached: at least 1 ms and at least MinCompactionLag, or Forever, the default.
	// With any other value and any CleanupPolicy, the topic's deleted records are also erased from
	// the files at about this interval, or every 10 minutes if it is shorter; see [Log.Erase].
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
	// 1 ms, or AtOnce. To see every deletion, a reader must catch up within this time. By default a
	// tombstone stays for 24 hours, and then until every group, queue and mirror has passed it or an
	// erasure removes it: Log.Erase, or one that MaxCompactionLag schedules. Kafka's delete.retention.ms.
	DeleteRetention time.Duration `json:"delete_retention_ns,omitempty"`

	// MinCleanableDirtyRatio is the fraction of a partition that must have been written since the
	// last compaction before it is compacted again: in (0, 1], or -1 for no minimum. Default 0.5.
	// Kafka's min.cleanable.dirty.ratio, where 0 corresponds to -1. Unlike in Kafka, a partition below
	// the ratio is compacted too, but at most hourly; see [compaction].
	//
	// [compaction]: https://github.com/leatlog/leat/blob/main/docs/reference/storage.md#compaction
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

	// Spread assigns the topic's partitions to the least loaded shards of a cluster. By default, they go
	// to the same shards as those of other topics, so that a [Log.Update] across topics takes one Raft
	// round. Set it for a busy topic that takes no part in updates, so that it can get another leader. It is
	// used only when the topic is created, and is not stored. Topics that Kafka clients create are always
	// spread. In Config.TopicDefaults it applies to all topics, and to the offsets of groups.
	//
	// Without Spread, all partitions of __consumer_offsets share one shard, and the placement of a topic skips
	// unavailable or unusually full shards. leat serve sets TopicDefaults.Spread.
	Spread bool `json:"spread,omitempty"`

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
	// expired rows that are not deleted yet. [Table.Changes] does not report restored
	// rows. In a cluster, all nodes must support the setting.
	RowTTL time.Duration `json:"row_ttl_ns,omitempty"`

	// RemoteStorage enables tiered storage: records move to the bucket of Config.Remote when the local retention
	// expires, and stay readable there until Retention or RetentionBytes deletes them. It requires CleanupPolicy
	// Delete, and the topic can never be compacted afterwards. The setting is not inherited. Kafka's
	// remote.storage.enable.
	RemoteStorage bool `json:"remote_storage,omitempty"`

	// LocalRetention is how long a record stays on disk with RemoteStorage: at least 1 ms and at most Retention, or
	// Forever, the default. Records move in segments of 4 MiB, and an incomplete one waits a further SegmentAge.
	// Kafka's local.retention.ms.
	LocalRetention time.Duration `json:"local_retention_ns,omitempty"`

	// LocalRetentionBytes is the size of a partition's local records above which the oldest move, with RemoteStorage: at
	// least 1 and at most RetentionBytes, or Unlimited, the default. Kafka's local.retention.bytes.
	LocalRetentionBytes int64 `json:"local_retention_bytes,omitempty"`

	// RemoteCopyDisabled keeps further records on disk, while those in the bucket stay readable. The setting is not
	// inherited. Kafka's remote.log.copy.disable.
	RemoteCopyDisabled bool `json:"remote_copy_disabled,omitempty"`

	// RemoteDeleteOnDisable allows turning RemoteStorage off, which deletes the records in the bucket. The setting is
	// not inherited. Kafka's remote.log.delete.on.disable.
	RemoteDeleteOnDisable bool `json:"remote_delete_on_disable,omitempty"`

	// AlterExisting makes [OpenTopic] and [OpenTable] apply the nonzero fields to a topic that exists, except for those
	// that only a new topic takes: Partitions, ReplicationFactor, DedicatedShards, Spread and Table. A shorter
	// retention or TTL then deletes data, and a zero RowTTL removes a table's TTL. Other calls ignore the field, and it is not stored.
	AlterExisting bool `json:"alter_existing,omitempty"`

	// ReplaceKeyShape lets [OpenTable] and [OpenTopic] change a stored key shape that is exactly this text, which
	// their error shows. It converts no rows, so use it if the stored shape is wrong or the table is empty. A later
	// change of the key is an error again, so the field can stay set. Other calls ignore it, and it is not stored.
	ReplaceKeyShape string `json:"replace_key_shape,omitempty"`

	// texts holds the property values that Kafka clients set and the fields cannot represent.
	texts topicconfig.Texts
}

// Properties returns every topic property under its Kafka name, with defaults for those that c does
// not set. The caller owns the map.
func (c TopicConfig) Properties() map[string]string { return c.internal().Properties() }

// SetProperty sets the field for the Kafka property name. value is in Kafka's format; surrounding
// whitespace is ignored. Values that Kafka accepts but the field cannot represent are rounded: 0
// becomes 1 byte or 1 ms, and durations above 292 years become Forever.
//
// It returns a [*ConfigError] and leaves c unchanged for an invalid value, an unknown property, or
// a Kafka property that does not apply to leat. The last also matches [ErrUnusedProperty], so that
// callers importing a Kafka config can skip it. Cross-field rules are checked when the config is
// used.
func (c *TopicConfig) SetProperty(name, value string) error {
	return c.edit(func(c *topicconfig.Config) error { return c.SetProperty(name, value) })
}

// ResetProperty zeroes the field for the Kafka property name, so that it inherits again. For a name
// without a field it returns the same errors as SetProperty.
func (c *TopicConfig) ResetProperty(name string) error {
	return c.edit(func(c *topicconfig.Config) error { return c.ResetProperty(name) })
}

func (c *TopicConfig) edit(fn func(*topicconfig.Config) error) error {
	edited := c.internal()
	err := fn(&edited)
	next := publicTopicConfig(&edited)
	next.Spread, next.AlterExisting, next.ReplaceKeyShape = c.Spread, c.AlterExisting, c.ReplaceKeyShape
	*c = next
	return public(err)
}

func (c TopicConfig) internal() topicconfig.Config {
	return topicconfig.Config{
		Partitions:                c.Partitions,
		ReplicationFactor:         c.ReplicationFactor,
		CleanupPolicy:             topicconfig.CleanupPolicy(c.CleanupPolicy),
		Retention:                 c.Retention,
		RetentionBytes:            c.RetentionBytes,
		MaxMessageBytes:           c.MaxMessageBytes,
		MinCompactionLag:          c.MinCompactionLag,
		MaxCompactionLag:          c.MaxCompactionLag,
		SegmentAge:                c.SegmentAge,
		SegmentBytes:              c.SegmentBytes,
		DeleteRetention:           c.DeleteRetention,
		MinCleanableDirtyRatio:    c.MinCleanableDirtyRatio,
		Compression:               topicconfig.Compression(c.Compression),
		TimestampType:             topicconfig.TimestampType(c.TimestampType),
		MessageTimestampBeforeMax: c.MessageTimestampBeforeMax,
		MessageTimestampAfterMax:  c.MessageTimestampAfterMax,
		MinInSyncReplicas:         c.MinInSyncReplicas,
		DedicatedShards:           c.DedicatedShards,
		Spread:                    c.Spread,
		Table:                     c.Table,
		RowTTL:                    c.RowTTL,
		RemoteStorage:             c.RemoteStorage,
		LocalRetention:            c.LocalRetention,
		LocalRetentionBytes:       c.LocalRetentionBytes,
		RemoteCopyDisabled:        c.RemoteCopyDisabled,
		RemoteDeleteOnDisable:     c.RemoteDeleteOnDisable,
		Texts:                     c.texts,
	}
}

// publicTopicConfig omits the shapes, because a program may copy a table's config to a table with other keys or values.
func publicTopicConfig(c *topicconfig.Config) TopicConfig {
	return TopicConfig{
		Partitions:                c.Partitions,
		ReplicationFactor:         c.ReplicationFactor,
		CleanupPolicy:             CleanupPolicy(c.CleanupPolicy),
		Retention:                 c.Retention,
		RetentionBytes:            c.RetentionBytes,
		MaxMessageBytes:           c.MaxMessageBytes,
		MinCompactionLag:          c.MinCompactionLag,
		MaxCompactionLag:          c.MaxCompactionLag,
		SegmentAge:                c.SegmentAge,
		SegmentBytes:              c.SegmentBytes,
		DeleteRetention:           c.DeleteRetention,
		MinCleanableDirtyRatio:    c.MinCleanableDirtyRatio,
		Compression:               Compression(c.Compression),
		TimestampType:             TimestampType(c.TimestampType),
		MessageTimestampBeforeMax: c.MessageTimestampBeforeMax,
		MessageTimestampAfterMax:  c.MessageTimestampAfterMax,
		MinInSyncReplicas:         c.MinInSyncReplicas,
		DedicatedShards:           c.DedicatedShards,
		Table:                     c.Table,
		RowTTL:                    c.RowTTL,
		RemoteStorage:             c.RemoteStorage,
		LocalRetention:            c.LocalRetention,
		LocalRetentionBytes:       c.LocalRetentionBytes,
		RemoteCopyDisabled:        c.RemoteCopyDisabled,
		RemoteDeleteOnDisable:     c.RemoteDeleteOnDisable,
		texts:                     c.Texts,
	}.withShapes("", "")
}

// CleanupPolicy determines how a topic's old records are removed. Kafka's cleanup.policy.
type CleanupPolicy uint8

// The cleanup policies. The zero value inherits.
const (
	// Delete removes records that are older than TopicConfig.Retention or that
	// make the partition larger than TopicConfig.RetentionBytes. The default.
	Delete CleanupPolicy = iota + 1
	// Compact keeps at least the last record of each key.
	Compact
	// CompactDelete does both.
	CompactDelete
)

// Deletes reports whether the policy deletes old records regardless of their key.
func (p CleanupPolicy) Deletes() bool { return topicconfig.CleanupPolicy(p).Deletes() }

// Compacts reports whether the policy removes records superseded by a later record with the same
// key.
func (p CleanupPolicy) Compacts() bool { return topicconfig.CleanupPolicy(p).Compacts() }

// String returns Kafka's spelling, and "default" for the zero value.
func (p CleanupPolicy) String() string { return topicconfig.CleanupPolicy(p).String() }

// MarshalText encodes the policy as String does. It returns a [*ConfigError] for an unknown value.
func (p CleanupPolicy) MarshalText() ([]byte, error) {
	text, err := topicconfig.CleanupPolicy(p).MarshalText()
	return text, public(err)
}

// UnmarshalText accepts what MarshalText returns.
func (p *CleanupPolicy) UnmarshalText(text []byte) error {
	return public((*topicconfig.CleanupPolicy)(p).UnmarshalText(text))
}

// Compression is the compression codec of a record batch. Kafka's compression.type.
type Compression uint8

// The compression codecs. The zero value inherits.
const (
	// ProducerCompression stores batches as the producer compressed them. It is the default for
	// topics and is not valid for producers.
	ProducerCompression Compression = iota + 1
	// Uncompressed stores and sends records as they are.
	Uncompressed
	// Gzip compresses with gzip.
	Gzip
	// Snappy compresses with Snappy in the framing that Kafka's clients use.
	Snappy
	// LZ4 compresses with LZ4's frame format.
	LZ4
	// Zstd compresses with Zstandard.
	Zstd
)

// String returns Kafka's spelling, and "default" for the zero value.
func (c Compression) String() string { return topicconfig.Compression(c).String() }

// MarshalText encodes the codec as String does. It returns a [*ConfigError] for an unknown value.
func (c Compression) MarshalText() ([]byte, error) {
	text, err := topicconfig.Compression(c).MarshalText()
	return text, public(err)
}

// UnmarshalText accepts what MarshalText returns.
func (c *Compression) UnmarshalText(text []byte) error {
	return public((*topicconfig.Compression)(c).UnmarshalText(text))
}

// TimestampType selects the source of a topic's record timestamps. Kafka's message.timestamp.type.
type TimestampType uint8

// The timestamp types. The zero value inherits.
const (
	// CreateTime keeps the producer's timestamp. The default.
	CreateTime TimestampType = iota + 1
	// LogAppendTime replaces the producer's timestamp with the time of the append.
	LogAppendTime
)

// String returns Kafka's spelling, and "default" for the zero value.
func (t TimestampType) String() string { return topicconfig.TimestampType(t).String() }

// MarshalText encodes the type as String does. It returns a [*ConfigError] for an unknown value.
func (t TimestampType) MarshalText() ([]byte, error) {
	text, err := topicconfig.TimestampType(t).MarshalText()
	return text, public(err)
}

// UnmarshalText accepts what MarshalText returns.
func (t *TimestampType) UnmarshalText(text []byte) error {
	return public((*topicconfig.TimestampType)(t).UnmarshalText(text))
}
