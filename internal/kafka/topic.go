package kafka

import (
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// NewTopic describes a topic to create.
type NewTopic struct {
	Name string
	// Partitions and ReplicationFactor are -1 for the default. If Assignment is set, both are
	// derived from it.
	Partitions        int32
	ReplicationFactor int16
	// Assignment is nil or lists the replicas of each partition, indexed by partition number.
	Assignment [][]int32
	Configs    []Config
}

// CreatedTopic describes a topic that was created, or would be without validateOnly.
type CreatedTopic struct {
	ID                [16]byte // zero if the topic was not created
	Partitions        int
	ReplicationFactor int
	// Configs is as returned by Topic.Configs.
	Configs []kafkatype.ConfigEntry
}

// Rules holds the constraints that a topic's config places on produced batches.
type Rules struct {
	// Limits validates batches. For a table it includes Placement.Partitions; the server adds the
	// per-partition fields.
	Limits recordbatch.Limits
	// Aggregate means that only an Update, which the writer of an aggregate has made on another node, may write to the topic.
	Aggregate bool
	// Streams is nil unless the topic has event streams. Only an Update on another node and a mirror may then write to it.
	Streams *streamkey.Format
	// If Recompress is set, batches are stored with Codec.
	Recompress bool
	Codec      recordbatch.Codec
	// AppendTime is the timestamp for all records, in Unix milliseconds, if Limits.LogAppendTime is
	// set.
	AppendTime int64
	// AheadMax keeps LogAppendTime timestamps monotonic: a batch takes the previous batch's
	// timestamp if that is at most AheadMax milliseconds ahead of the clock
	// (message.timestamp.after.max.ms).
	AheadMax int64
}

// Config is a topic property. A nil Value selects the default.
type Config struct {
	Name  string
	Value *string
}

// ConfigOp is an operation on a config property.
type ConfigOp int8

// The operations of KIP-339.
const (
	// ConfigSet sets the property's value.
	ConfigSet ConfigOp = iota
	// ConfigDelete reverts the property to its inherited value.
	ConfigDelete
	// ConfigAppend adds the value's elements to a list property, and ConfigSubtract removes them.
	// Elements that are already present or absent, respectively, are ignored.
	ConfigAppend
	ConfigSubtract
)

// ConfigChange is a change to one property.
type ConfigChange struct {
	Name  string
	Op    ConfigOp
	Value string // unused for ConfigDelete
}

// ConfigAlteration is a set of changes to a resource's config.
type ConfigAlteration struct {
	// Replace reverts all properties to their inherited values before the changes are applied
	// (AlterConfigs).
	Replace bool
	// Changes has at most one change per property.
	Changes []ConfigChange
	// ValidateOnly validates the result without storing it.
	ValidateOnly bool
}
