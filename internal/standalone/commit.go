package standalone

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/tx/turn"
)

// CheckCommit implements engine.Committer.
func (e *Engine) CheckCommit(context.Context) error { return nil }

// Rows implements engine.Committer.
func (e *Engine) Rows(ctx context.Context, _ bool) (engine.Rows, error) {
	return rows{e.Store.RowView(), ctx}, nil
}

// StaleRows implements engine.Committer. The only replica never lags.
func (e *Engine) StaleRows(ctx context.Context) (engine.Rows, error) { return e.Rows(ctx, true) }

// AwaitRetry implements engine.Committer. The conflicting write is complete, or Commit has waited for it.
func (e *Engine) AwaitRetry(ctx context.Context, _ int) error { return ctx.Err() }

// TakeTurn implements engine.Committer. There are no other nodes.
func (e *Engine) TakeTurn(context.Context, turn.Request) (release func(), ok bool) {
	return func() {}, true
}

// LocksReads implements engine.Committer.
func (e *Engine) LocksReads() bool { return false }

// rows is a consistent snapshot of all tables.
type rows struct {
	*store.RowView
	ctx context.Context
}

func (r rows) Durable() error { return r.RowView.Durable(r.ctx) }

func (r rows) Row(p engine.Partition, key []byte) (storetype.Row, bool, error) {
	in, err := local.Open(p)
	if err != nil {
		return storetype.Row{}, false, err
	}
	return r.RowView.Row(in, key)
}

func (r rows) Rows(p engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	in, err := local.Open(p)
	if err != nil {
		return func(yield func(storetype.Row, error) bool) { yield(storetype.Row{}, err) }
	}
	return r.RowView.Rows(in, keys)
}

func (r rows) Newest(p engine.Partition) (base.Offset, error) {
	in, err := local.Open(p)
	if err != nil {
		return 0, err
	}
	return r.RowView.Newest(in)
}

func (r rows) Prefetch(engine.Read, iter.Seq[engine.Read]) error { return nil }

func (r rows) LastRecord(p engine.Partition, _ base.Offset) (storetype.LastRecord, error) {
	in, err := local.Open(p)
	if err != nil {
		return storetype.LastRecord{}, err
	}
	return r.RowView.LastRecord(in)
}

// dependOn makes the transaction's read set a precondition of a and of the batches stored
// atomically with it.
func dependOn(a *storetype.Append, seen engine.Seen, holds []storetype.ShareHold) {
	for _, r := range seen.Rows {
		a.Reads = append(a.Reads, storetype.RowRead{Partition: local.Opened(r.In), Key: r.Key, Offset: r.Offset})
	}
	for _, r := range seen.Ranges {
		a.Ranges = append(a.Ranges, storetype.RangeRead{Partition: local.Opened(r.In), RangeCondition: r.RangeCondition})
	}
	for _, r := range seen.Lasts {
		a.Lasts = append(a.Lasts, storetype.LastRead{Partition: local.Opened(r.In), LastRecord: r.LastRecord})
	}
	a.AsOf, a.Holds = seen.AsOf, holds
}

// commitPayload holds the batches and read set that Commit stores atomically with a group's
// offsets.
type commitPayload struct {
	batches []*storetype.Append
	seen    engine.Seen
	holds   []storetype.ShareHold
}

func (e *Engine) commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	if err := e.updates.gate.Wait(ctx); err != nil {
		return err
	}
	list := make([]*storetype.Append, len(batches))
	for i, a := range batches {
		var err error
		a.Partition, err = local.Open(a.To)
		if err != nil {
			return err
		}
		a.Records = true
		list[i] = &a.Append
	}
	holds, err := e.hold(ctx, seen.Acks)
	switch {
	case err != nil:
	case offsets != nil && ctx.Err() != nil:
		err = ctx.Err()
	case offsets != nil:
		req := *offsets
		req.Payload = &commitPayload{list, seen, holds}
		// The coordinator would return while the commit continues, where later transactions could not wait for it.
		_, err = e.host.ExistingCoordinator().CommitOffsets(context.WithoutCancel(ctx), req)
	case len(list) > 0:
		list[0].With = len(list) - 1
		dependOn(list[0], seen, holds)
		if err = e.storeUpdates(list); err == nil {
			err = rejectionCause(list)
		}
	}
	if len(holds) > 0 {
		err = e.settle(seen, holds, len(list) > 0, err)
	}
	return outcome(batches, seen, err)
}

// outcome translates the error of a commit: it names a topic that was deleted meanwhile, or marks the outcome as unknown.
// The context can only end a commit before it writes.
func outcome(batches []*engine.Append, seen engine.Seen, err error) error {
	switch {
	case errors.Is(err, storetype.ErrPartitionDropped): // the commit has finished, so the batches are no longer in use
		for _, p := range partitionsOf(batches, seen) {
			if local.Opened(p).Leaving() {
				return p.(*partition).topic.gone()
			}
		}
	case errors.Is(err, storetype.ErrFailed), errors.Is(err, coordinator.ErrNotAvailable):
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, err)
	}
	return err
}

// partitionsOf returns the partitions that a commit writes or has read. All of them are open.
func partitionsOf(batches []*engine.Append, seen engine.Seen) (all []engine.Partition) {
	for _, a := range batches {
		all = append(all, a.To)
	}
	for _, r := range seen.Rows {
		all = append(all, r.In)
	}
	for _, r := range seen.Ranges {
		all = append(all, r.In)
	}
	for _, r := range seen.Lasts {
		all = append(all, r.In)
	}
	for _, a := range seen.Acks {
		all = append(all, a.In)
	}
	return all
}

// lockWaitMax limits one wait for an open transaction, because a group member sends no heartbeat
// while it commits. It is real time, since a test's clock may be stopped.
const lockWaitMax = 100 * time.Millisecond

// awaitUnlock delays the retry of an update that an open transaction blocks, and returns the conflict.
// If the Log is closing it returns ErrClosed, since the transaction may never end.
func (e *Engine) awaitUnlock(ctx context.Context, locked *store.RowLockedError) error {
	ctx, cancel := context.WithTimeout(ctx, lockWaitMax)
	defer cancel()
	locked.Wait(ctx)
	if e.closing.Load() {
		return engine.ErrClosed
	}
	return locked
}

// rejectionCause returns the error that caused an atomic set of batches to be rejected, or nil.
func rejectionCause(list []*storetype.Append) error {
	for _, a := range list {
		if a.Err != nil && !errors.Is(a.Err, store.ErrRefusedWith) {
			return a.Err
		}
	}
	return nil
}
