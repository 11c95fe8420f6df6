package readonly

import (
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/raftmeta"
)

// Engine returns a standalone engine whose writing methods return engine.ErrReadOnly.
func Engine(e engine.Engine) engine.Engine { return guard{e} }

type guard struct{ engine.Engine }

// CreateTopic allows only the topic that the group coordinator needs for its reads.
func (g guard) CreateTopic(ctx context.Context, t engine.NewTopic, validateOnly bool) error {
	if t.Name != engine.OffsetsTopic {
		return engine.WithTopic(t.Name, engine.ErrReadOnly)
	}
	return g.Engine.CreateTopic(ctx, t, validateOnly)
}

func (guard) AlterTopic(context.Context, engine.TopicID, func(engine.Settings) (engine.Settings, error)) error {
	return engine.ErrReadOnly
}

func (guard) AddPartitions(context.Context, engine.TopicID, func(int) (int, error)) error {
	return engine.ErrReadOnly
}

func (guard) DeleteTopic(context.Context, engine.TopicID) error {
	return engine.ErrReadOnly
}

func (guard) ReserveProducerIDs(context.Context) (int64, error) {
	return 0, engine.ErrReadOnly
}

func (guard) AlterConfigured(context.Context, raftmeta.Resource, func(map[string]string) (map[string]string, error)) error {
	return engine.ErrReadOnly
}

func (guard) Append(_ []*engine.Append, hooks storetype.AppendHooks) error {
	if hooks.Enqueued != nil {
		hooks.Enqueued() // the caller waits for it, also after a rejection
	}
	return engine.ErrReadOnly
}

func (g guard) AppendHere(_ context.Context, _ []*kafkatype.Append, _ time.Duration, hooks storetype.AppendHooks) error {
	return g.Append(nil, hooks)
}

func (guard) CheckCommit(context.Context) error {
	return engine.ErrReadOnly
}

func (guard) Commit(context.Context, []*engine.Append, engine.Seen, *coordinator.CommitRequest) error {
	return engine.ErrReadOnly
}

func (guard) CommitMerged(context.Context, []*engine.Append, engine.Seen, int) (none engine.Remainder, _ error) {
	return none, engine.ErrReadOnly
}

func (guard) Retain(context.Context, engine.TopicID) (engine.Retained, error) {
	return engine.Retained{}, engine.ErrReadOnly
}

func (guard) Compact(context.Context, engine.TopicID) (engine.Compacted, error) {
	return engine.Compacted{}, engine.ErrReadOnly
}

func (guard) PollErasure(context.Context, string) ([]eraseapi.Status, error) {
	return nil, engine.ErrReadOnly
}

func (guard) Checkpoint(context.Context, string, func(done, total int64)) error {
	return engine.ErrReadOnly
}

func (guard) EnableQueues(context.Context) error {
	return engine.ErrReadOnly
}

func (guard) Admit(context.Context, *txn.AddRequest, func(context.Context, *txn.AddRequest) error) error {
	return engine.ErrReadOnly
}

func (guard) WriteMarkers(_ context.Context, list []txn.Markers) (errs [][]error) {
	for _, m := range list {
		errs = append(errs, slices.Repeat([]error{engine.ErrReadOnly}, len(m.Partitions)))
	}
	return errs
}

func (g guard) Groups(here *coordinator.Coordinator) engine.Groups {
	return groups{g.Engine.Groups(here)}
}

func (g guard) Share(p engine.Partition, group string) (sharetype.Leader, error) {
	l, err := g.Engine.Share(p, group)
	if err != nil {
		return nil, err
	}
	return leader{l}, nil
}

type groups struct{ engine.Groups }

func (groups) Heartbeat(context.Context, coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	return coordinator.HeartbeatResponse{}, engine.ErrReadOnly
}

func (groups) CommitOffsets(context.Context, coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	return nil, engine.ErrReadOnly
}

func (groups) ResetOffsets(context.Context, coordinator.ResetRequest) ([]coordinator.PartitionResult, error) {
	return nil, engine.ErrReadOnly
}

func (groups) DeleteOffsets(context.Context, coordinator.DeleteRequest) ([]coordinator.PartitionResult, error) {
	return nil, engine.ErrReadOnly
}

func (groups) DeleteGroup(context.Context, string, coordinator.Origin) error {
	return engine.ErrReadOnly
}

func (groups) AttachShareTopics(context.Context, string, []string) error { return engine.ErrReadOnly }

func (groups) RegisterShareGroup(context.Context, string, []string) error {
	return engine.ErrReadOnly
}

func (groups) DeleteShareOffsets(context.Context, string, []string, coordinator.Origin) ([]coordinator.TopicResult, error) {
	return nil, engine.ErrReadOnly
}

type leader struct{ sharetype.Leader }

func (leader) Exchange(context.Context, sharetype.Request) (sharetype.Result, error) {
	return sharetype.Result{}, engine.ErrReadOnly
}

func (leader) Hold(context.Context, queue.Member, queue.Owner, []queue.Ack) (int64, error) {
	return 0, engine.ErrReadOnly
}

func (leader) Alter(context.Context, sharetype.Change) error {
	return engine.ErrReadOnly
}

func (leader) Act(context.Context, queue.Action) (none queue.Outcome, _ error) {
	return none, engine.ErrReadOnly
}

func (leader) Select(context.Context, queue.Selection) (queue.Selected, error) {
	return queue.Selected{}, engine.ErrReadOnly
}
