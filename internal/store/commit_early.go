package store

import (
	"context"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// maxUnsyncedBytes limits the batches whose callers have returned before the fsync, and so what a crash can lose.
	maxUnsyncedBytes = 1 << 20
	// minUnsyncedBytes is the least that a task counts against that limit, which therefore also limits the commits.
	minUnsyncedBytes = 1 << 10
)

// returnEarly releases the callers of an applied commit that need not wait for its fsync; see AppendHooks.Early. It
// replaces their tasks with detached copies. If no caller is left, the commit frees its place in the lane.
func (s *Store) returnEarly(tasks []*task) {
	if !slices.ContainsFunc(tasks, func(t *task) bool { return t.hooks.Early }) {
		return
	}
	c := &s.committer
	c.change(func() {
		for i, t := range tasks {
			bytes := max(t.bytes(), minUnsyncedBytes)
			if !t.hooks.Early || c.queue.unsyncedBytes+bytes > maxUnsyncedBytes {
				continue
			}
			c.queue.unsyncedBytes += bytes
			tasks[i] = t.detach(bytes)
			for _, a := range t.appends {
				a.Unsynced = s
				if isStored(a) {
					PartitionOf(a.Partition).acknowledged.Store(int64(a.BaseOffset) + int64(a.Header.LastOffsetDelta) + 1)
				}
			}
			if i > 0 { // the first task is the leader's
				t.wake <- signalDone
			}
		}
		if allDetached(tasks) {
			c.queue.leaveLane(tasks)
		}
	})
}

// detach returns a copy of the task for publishing, because its caller will reuse the task, the appends and their memory.
func (t *task) detach(unsyncedBytes int) *task {
	appends := make([]*storetype.Append, len(t.appends))
	for i, a := range t.appends {
		a.Memory.Hold()
		appends[i] = new(*a)
	}
	return &task{appends: appends, hooks: t.hooks, size: t.size, lane: t.lane, unsyncedBytes: unsyncedBytes}
}

func (t *task) isDetached() bool { return t.unsyncedBytes > 0 }

func allDetached(tasks []*task) bool {
	return !slices.ContainsFunc(tasks, func(t *task) bool { return !t.isDetached() })
}

// AwaitDurable implements storetype.Syncer.
func (s *Store) AwaitDurable(ctx context.Context) error {
	select {
	case <-s.committer.lastApplied():
		return s.Failure()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Acknowledged returns the offset after the last batch whose caller has returned early, or 0. Until the fsync, it is above
// the high watermark.
func (p *Partition) Acknowledged() base.Offset { return base.Offset(p.acknowledged.Load()) }
