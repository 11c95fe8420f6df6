package engine

import (
	"context"
	"encoding/json"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/placement"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/raftmeta"
)

// TopicID is a topic's unique id.
type TopicID = raftmeta.TopicID

// Topics administers topics. When a change returns, it is durable and the Host has been notified.
type Topics interface {
	CreateTopic(ctx context.Context, s NewTopic, validateOnly bool) error
	// AlterTopic may call fn again after a concurrent change.
	AlterTopic(ctx context.Context, id TopicID, fn func(now Settings) (Settings, error)) error
	AddPartitions(ctx context.Context, id TopicID, total func(now int) (int, error)) error
	DeleteTopic(ctx context.Context, id TopicID) error
	ReserveProducerIDs(ctx context.Context) (first int64, err error)

	// Infos describes a topic's partitions or, with stored, only the local ones. It opens no
	// partition.
	Infos(ctx context.Context, topic TopicID, stored bool) ([]Info, error)
	// Ends returns, for each partition that was created before the call, an offset above all records that were acknowledged by then.
	Ends(ctx context.Context, topic TopicID) ([]base.Offset, error)
	// ReplicationFactor returns a topic's current replication factor, or the default for an
	// unknown id.
	ReplicationFactor(topic TopicID) int
	// MaxBatchBytes is the upper limit of max.message.bytes; 0 means no limit.
	MaxBatchBytes() int
}

// NewTopic describes a topic to create.
type NewTopic struct {
	Name      string
	ID        TopicID
	Internal  bool
	Number    int // partition count, with the default applied
	Placement placement.Policy
	Settings
}

// Topic is an engine's view of a topic.
type Topic struct {
	Name    string
	ID      TopicID
	Created time.Time
	Parts   []Partition
	Settings
}

// Settings are a topic's explicit settings, without inherited defaults.
type Settings struct {
	Partitions int
	Factor     int               // replication factor
	Properties map[string]string // Kafka topic configs
}

// Stored is the form of Settings in a standalone directory: the TopicConfig as given, and the
// verbatim text of properties that have no field in it.
type Stored struct {
	Config json.RawMessage   `json:"config"`
	Texts  map[string]string `json:"texts,omitempty"`
}

// Rules are the effective settings that an engine enforces, derived from a topic's properties and
// the Log's defaults.
type Rules struct {
	MinInSync int
	Compacts  bool
	Table     bool
	// TombstonesKept is how long compaction retains tombstones.
	TombstonesKept time.Duration
	// TimestampBounds, if not nil, is topicconfig.Config.TimestampBounds.
	TimestampBounds func(now time.Time) (lo, hi int64)
}

// The internal topics that store coordinator state.
const (
	OffsetsTopic      = eventloop.OffsetsTopic
	TransactionsTopic = eventloop.TransactionsTopic
)

// HangingSetting is the store setting with which a salvage asks a cluster node to end the transactions that it may have
// left open. Its value is empty.
const HangingSetting = "cluster-hanging"

// PlacementOf returns the placement of a topic. spread is leat.TopicConfig.Spread.
func PlacementOf(topic string, spread bool) placement.Policy {
	switch {
	case spread || topic == TransactionsTopic: // each node coordinates its own transactions if it can
		return placement.Spread
	case topic == OffsetsTopic:
		return placement.Together
	}
	return placement.Aligned
}
