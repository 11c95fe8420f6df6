package standalone

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// A lane names the writes that must not overtake one another; see detach.Pool.Do. The store knows no contexts, so
// every method that writes on behalf of a caller does so in a lane.
type (
	lane      int
	topicLane string // by name, which a new topic may take over
	shareLane struct {
		partition engine.Partition
		group     string
	}
)

const (
	commitLane lane = iota
	settingsLane
)

// Commit implements engine.Committer with a single store commit, so it needs no transaction markers.
func (e *Engine) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	if len(batches) == 0 && offsets == nil && len(seen.Acks) == 0 {
		return nil
	}
	err := e.Offload.Do(ctx, commitLane, func() error { return e.commit(ctx, batches, seen, offsets) })
	if locked, ok := errors.AsType[*store.RowLockedError](err); ok {
		return e.awaitUnlock(ctx, locked)
	}
	return err
}

// MergeDomain implements engine.MergeCommitter.
func (e *Engine) MergeDomain(engine.Partition) (domain uint64, ok bool) { return 0, true }

// CommitMerged implements engine.MergeCommitter.
func (e *Engine) CommitMerged(ctx context.Context, batches []*engine.Append, seen engine.Seen, _ int) (engine.Remainder, error) {
	result := engine.ErrOutcomeUnknown
	err := e.Offload.Do(ctx, commitLane, func() error {
		result = e.commit(ctx, batches, seen, nil)
		return result
	})
	done := detach.Abandoned(err)
	if done == nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		if err := detach.Wait(ctx, done); err != nil {
			return fmt.Errorf("%w: still waiting for the disk: %w", engine.ErrOutcomeUnknown, err)
		}
		return result
	}, err
}

// CreateTopic implements engine.Topics.
func (e *Engine) CreateTopic(ctx context.Context, n engine.NewTopic, validateOnly bool) error {
	return e.Offload.Do(ctx, topicLane(n.Name), func() error { return e.createTopic(n, validateOnly) })
}

// AddPartitions implements engine.Topics.
func (e *Engine) AddPartitions(ctx context.Context, id engine.TopicID, total func(int) (int, error)) error {
	return e.writeTopic(ctx, id, func(t *topic) error { return e.addPartitions(t, total) })
}

// DeleteTopic implements engine.Topics.
func (e *Engine) DeleteTopic(ctx context.Context, id engine.TopicID) error {
	return e.writeTopic(ctx, id, e.deleteTopic)
}

func (e *Engine) writeTopic(ctx context.Context, id engine.TopicID, write func(*topic) error) error {
	t := e.topic(id)
	if t == nil {
		return engine.ErrTopicDeleted
	}
	return e.Offload.Do(ctx, topicLane(t.record.Load().Name), func() error { return write(t) })
}

// ReserveProducerIDs reserves a block of ids in the store, so that no id is reused after a restart (KIP-730).
func (e *Engine) ReserveProducerIDs(ctx context.Context) (first int64, err error) {
	return detach.Get(ctx, e.Offload, settingsLane, e.reserveProducerIDs)
}

// ClusterID returns the Log's id (Kafka's cluster.id), generating it on first use.
func (e *Engine) ClusterID(ctx context.Context) (string, error) {
	if id := e.id.Load(); id != nil && e.Store.Failure() == nil { // a commit would wait for earlier fsyncs
		return *id, nil
	}
	id, err := detach.Get(ctx, e.Offload, settingsLane, e.clusterID)
	if err == nil {
		e.id.Store(&id)
	}
	return id, err
}

// EnableQueues implements engine.Queues.
func (e *Engine) EnableQueues(ctx context.Context) error {
	if e.Store.HasShares() {
		return nil
	}
	return e.Offload.Do(ctx, settingsLane, e.Store.EnableShares)
}

// AlterConfigured implements engine.Configs. fn may use its caller's variables, so it is not called after the return.
func (e *Engine) AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(map[string]string) (map[string]string, error)) error {
	var call sync.Once
	defer call.Do(func() {})
	return e.Offload.Do(ctx, settingsLane, func() error {
		return e.configs.AlterConfigured(ctx, r, func(now map[string]string) (next map[string]string, err error) {
			err = context.Canceled
			call.Do(func() { next, err = fn(now) })
			return next, err
		})
	})
}

// shareLeader lets administrators leave a share partition that is waiting for the disk. The result of an Exchange
// must reach its member, so that is left to the caller.
type shareLeader struct {
	*share.Local
	pool *detach.Pool
	lane shareLane
}

func (s shareLeader) Alter(ctx context.Context, c sharetype.Change) error {
	return s.pool.Do(ctx, s.lane, func() error { return s.Local.Alter(ctx, c) })
}

func (s shareLeader) Act(ctx context.Context, a queue.Action) (queue.Outcome, error) {
	return detach.Get(ctx, s.pool, s.lane, func() (queue.Outcome, error) { return s.Local.Act(ctx, a) })
}

func (s shareLeader) Select(ctx context.Context, sel queue.Selection) (queue.Selected, error) {
	return detach.Get(ctx, s.pool, s.lane, func() (queue.Selected, error) { return s.Local.Select(ctx, sel) })
}

func (s shareLeader) Describe(ctx context.Context) (sharetype.Info, error) {
	return read(ctx, s.pool, s.lane, func() (sharetype.Info, error) { return s.Local.Describe(ctx) })
}

func (s shareLeader) List(ctx context.Context, l queue.Listing) (sharetype.Page, error) {
	return read(ctx, s.pool, s.lane, func() (sharetype.Page, error) { return s.Local.List(ctx, l) })
}

// read is detach.Get for a caller that has asked for no change, so that no outcome is in doubt.
func read[T any](ctx context.Context, pool *detach.Pool, lane any, op func() (T, error)) (T, error) {
	result, err := detach.Get(ctx, pool, lane, op)
	if detach.Abandoned(err) != nil {
		err = ctx.Err()
	}
	return result, err
}

// local is Local for a caller with a context. The first use of a table's partition writes its rows.
func (p *partition) local(ctx context.Context) (*store.Partition, error) {
	if p.stored.Load() != nil || !p.topic.table.Load() {
		return p.open()
	}
	return read(ctx, p.topic.e.Offload, p, p.open)
}

// CheckReady implements engine.Lifecycle. It waits for writes that are slow, until they end or count as hung.
func (e *Engine) CheckReady(ctx context.Context) error {
	for e.Store.WritesStalled() >= detach.Grace {
		if alerts := e.Store.StallAlerts(); len(alerts) > 0 {
			return fmt.Errorf("%w: %s", engine.ErrNotReady, alerts[0])
		}
		select {
		case <-time.After(detach.Grace / 10):
		case <-ctx.Done():
			return fmt.Errorf("%w: writes are waiting for the disk: %w", engine.ErrNotReady, ctx.Err())
		}
	}
	return nil
}

// AnyDiskFull implements engine.Maintenance.
func (e *Engine) AnyDiskFull() (full bool, changed <-chan struct{}) {
	err, changed := e.Store.DiskFull()
	return err != nil, changed
}
