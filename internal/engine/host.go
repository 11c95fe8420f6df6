package engine

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Host is the engine's interface to its Log.
type Host interface {
	SettingsHost

	// Begin admits a call. If it returns nil, the caller must call End.
	Begin(ctx context.Context) error
	End()
	// Context is canceled when the Log closes, Draining when the producers' time to flush has
	// expired.
	Context() context.Context
	Draining() context.Context
	StorageFailed(err error)

	// TopicChanged reports that t was durably created, changed or, with gone, deleted. It must not
	// block.
	TopicChanged(t *Topic, gone bool)
	// CallTopicHooks invokes the application's hooks for a creation or deletion.
	CallTopicHooks(topic string, partitions int, gone bool)
	Rules(t *Topic) Rules

	// CallRepairHooks invokes the application's repair hooks.
	CallRepairHooks(r Repair)

	// Retain and Compact run retention and compaction on this node.
	Retain(ctx context.Context, topic TopicID, partitions []int32) (Retained, error)
	Compact(ctx context.Context, topic TopicID, partitions []int32) (Compacted, error)
	ReclaimNow(ctx context.Context) error
	// PollErasure starts an erasure on this node if the id is new, and returns its status.
	PollErasure(ctx context.Context, id string) (eraseapi.Status, error)

	// Coordinator returns the local group coordinator. ExistingCoordinator returns nil before the
	// first group is used.
	Coordinator(ctx context.Context, create bool) (*coordinator.Coordinator, error)
	// Workers returns the number of the Log's workers of a group's queue.
	Workers(group string) int
	// DropJob tells those workers that a job was canceled.
	DropJob(group string, job queueapi.JobID)
	ExistingCoordinator() *coordinator.Coordinator
	GroupTopics() coordinator.Topics
	// Transactions returns the local transaction coordinator, or nil if there are no transactions
	// yet and create is false.
	Transactions(ctx context.Context, create bool) (*txn.Coordinator, error)
}

// SettingsHost is the part of a Host that interprets topic settings.
type SettingsHost interface {
	// EncodeSettings and DecodeSettings convert a topic's settings to and from their standalone
	// stored form.
	EncodeSettings(s Settings) (Stored, error)
	DecodeSettings(s Stored) (Settings, error)
	// Defaults returns this Log's defaults.
	Defaults() Defaults
	// PolicyChanged reports the configs of PolicyResource, before the topics that exist with them. If it returns
	// true, the engine must report all topics again. It must not block.
	PolicyChanged(stored map[string]string) (topics bool)
	// RestoredPolicy returns the configs of PolicyResource for a restored Log, and brings source up to date with them.
	RestoredPolicy(stored map[string]string, source *Defaults) map[string]string
	// RestoredSettings returns the settings that make a restored topic behave in this Log as it did
	// in the source.
	RestoredSettings(topic string, s Settings, source Defaults) Settings
}

// HoldTransactions calls Hold on the host's transaction coordinator, if it has one.
func HoldTransactions(ctx context.Context, host Host, on bool) error {
	coord, err := host.Transactions(ctx, false)
	if coord != nil {
		coord.Hold(on)
	}
	return err
}

// Repair reports the start, or with Done the end, of a replica rebuild. Without a Shard, it covers
// all replicas of a dead node.
type Repair struct {
	Node       base.NodeID
	Shard      base.ShardID // 0: all
	Partitions []base.TopicPartition
	Done       bool
}
