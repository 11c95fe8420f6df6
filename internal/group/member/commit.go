package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
)

// Mark is the position up to which a partition has been processed.
type Mark struct {
	Next  base.Offset      // the offset to commit
	Epoch base.LeaderEpoch // of the last processed record
}

// Mark marks records as processed, along with all earlier records of their partitions. It ignores records of
// partitions that the member does not own, and records that it has not delivered.
func (m *Member) Mark(rs []engine.Record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range rs {
		r := &rs[i]
		if o := m.readsLocked(r); o != nil && r.Offset >= o.next && r.Offset < o.cursor.Position() {
			o.next, o.epoch, o.pinned = r.Offset+1, r.LeaderEpoch, false
		}
	}
}

// readsLocked returns the partition of r, or nil if the member does not own it.
func (m *Member) readsLocked(r *engine.Record) *Partition {
	o := m.marked
	if o == nil || o.tp.Partition != r.Partition || o.tp.Topic != r.Topic {
		o = m.owned[base.TopicPartition{Topic: r.Topic, Partition: r.Partition}]
		if o == nil {
			return nil
		}
		m.marked = o
	}
	if end, ok := o.cursor.TakeRewind(); ok && o.next > end {
		o.next, o.committed = 0, 0 // the committed offset never existed
	}
	return o
}

// MarkOf returns the mark that CommitWith commits for a delivered record.
func (m *Member) MarkOf(r *engine.Record) (*Partition, Mark, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.readsLocked(r)
	if o == nil {
		return nil, Mark{}, consume.NotAssigned(base.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	}
	if at := o.cursor.Position(); r.Offset < 0 || at != consume.Unassigned && r.Offset >= at {
		return nil, Mark{}, &produce.InvalidRecordError{Topic: r.Topic,
			Rule: fmt.Sprintf("offset %d of partition %d has not been delivered: the member's position is %d", r.Offset, r.Partition, at)}
	}
	return o, Mark{o.cursor.Past(r.Offset + 1), r.LeaderEpoch}, nil
}

// CommitWith atomically commits marks and batches. If the rows they depend on have changed, it
// commits nothing and returns storetype.ErrRowChanged. Marks of deleted topics are dropped.
func (m *Member) CommitWith(ctx context.Context, batches []*engine.Append, seen engine.Seen, marks map[*Partition]Mark) error {
	if err := m.lockRequests(ctx); err != nil {
		return err
	}
	defer m.unlockRequests()
	if err := m.Err(); err != nil {
		return err
	}
	list := make([]coordinator.OffsetCommit, 0, len(marks))
	m.mu.Lock()
	for o, at := range marks {
		if m.owned[o.tp] != o { // another member may have resumed from the committed offset
			m.mu.Unlock()
			return consume.NotAssigned(o.tp)
		}
		if at.Next < o.committed {
			at = Mark{o.committed, o.epoch}
		}
		list = append(list, o.offsetCommit(at))
		o.pinned = true
	}
	m.mu.Unlock()
	ctx, done := m.whileOpen(ctx)
	_, err := m.sendSome(ctx, list, func(ctx context.Context, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
		return nil, m.env.Committer.Commit(ctx, batches, seen, &req)
	})
	if err = done(err); err != nil {
		if !errors.Is(err, storetype.ErrRowChanged) {
			m.env.Counters.CommitErrors.Add(1)
		}
		return err
	}
	m.env.Counters.Commits.Add(int64(len(list)))
	m.mu.Lock()
	defer m.mu.Unlock()
	for o, at := range marks {
		o.committed, o.pinned = max(o.committed, at.Next), false
		if at.Next > o.next {
			o.next, o.epoch = at.Next, at.Epoch
		}
	}
	return nil
}

// Commit commits the marks and blocks until they are durable.
func (m *Member) Commit(ctx context.Context) error {
	if err := m.env.Calls.Begin(ctx); err != nil {
		return err
	}
	defer m.env.Calls.End()
	if err := m.lockRequests(ctx); err != nil {
		return err
	}
	defer m.unlockRequests()
	if err := m.Err(); err != nil {
		return err
	}
	ctx, done := m.whileOpen(ctx)
	return done(m.sendCommit(ctx, m.dirty(nil)))
}

// CommitOffsets commits explicit offsets of the member's partitions, and moves their marks there.
func (m *Member) CommitOffsets(ctx context.Context, offsets map[base.TopicPartition]coordhost.OffsetAndMetadata) error {
	if err := m.env.Calls.Begin(ctx); err != nil {
		return err
	}
	defer m.env.Calls.End()
	if err := m.lockRequests(ctx); err != nil {
		return err
	}
	defer m.unlockRequests()
	if err := m.Err(); err != nil {
		return err
	}
	list := make([]coordinator.OffsetCommit, 0, len(offsets))
	m.mu.Lock()
	for tp, at := range offsets {
		o := m.owned[tp]
		if o == nil {
			m.mu.Unlock()
			return consume.NotAssigned(tp)
		}
		commit := o.offsetCommit(Mark{at.Offset, at.LeaderEpoch})
		commit.Metadata = cmp.Or(at.Metadata, commit.Metadata)
		list = append(list, commit)
	}
	m.mu.Unlock()
	ctx, done := m.whileOpen(ctx)
	results, err := m.send(ctx, list)
	errs := []error{done(err)}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, r := range results {
		if r.Err != nil {
			errs = append(errs, coordhost.MapError(r.Err))
		} else if o := m.owned[base.TopicPartition{Topic: r.Topic, Partition: r.Partition}]; o != nil {
			o.next, o.committed, o.pinned = list[i].Offset, list[i].Offset, true
		}
	}
	return errors.Join(errs...)
}

// Committed returns the group's committed offsets for the given partitions, or for all if none is given.
func (m *Member) Committed(ctx context.Context, tps ...base.TopicPartition) (map[base.TopicPartition]coordhost.OffsetAndMetadata, error) {
	if err := calls.ContextError(ctx); err != nil {
		return nil, err
	}
	if m.isClosed() {
		return nil, engine.ErrClosed
	}
	committed, _, err := coordhost.FetchCommitted(ctx, m.coord, coordinator.FetchRequest{Group: m.group}, tps)
	return committed, coordhost.MapError(err)
}

// committedForMember fetches the committed offsets of newly assigned partitions. It succeeds only
// while the member is in the group; otherwise other members may already be reading from those
// offsets. Partitions whose offsets an open transaction may change are returned in unstable, and
// are retried at the first heartbeat after it ends.
func (m *Member) committedForMember(ctx context.Context, tps []base.TopicPartition) (committed map[base.TopicPartition]coordhost.OffsetAndMetadata, unstable []base.TopicPartition, err error) {
	m.mu.Lock()
	req := coordinator.FetchRequest{Group: m.group, Member: m.id, Epoch: m.epoch, RequireStable: true}
	m.mu.Unlock()
	m.unstable.Store(true) // set first: the transaction's end may be signaled before the response arrives
	committed, unstable, err = coordhost.FetchCommitted(ctx, m.coord, req, tps)
	if len(unstable) == 0 {
		m.unstable.Store(false)
	}
	return committed, unstable, err
}

func (m *Member) isClosed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state == stateLeft
}

// dirty returns the uncommitted marks of tps, or of all partitions if tps is nil.
func (m *Member) dirty(tps []base.TopicPartition) []coordinator.OffsetCommit {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []coordinator.OffsetCommit
	add := func(o *Partition) {
		if o == nil || o.pinned {
			return
		}
		// An offset that stayed at a transaction marker would be out of range once retention has deleted the marker.
		o.next = o.cursor.Past(o.next)
		if o.next > o.committed {
			list = append(list, o.offsetCommit(Mark{o.next, o.epoch}))
		}
	}
	if tps == nil {
		for _, o := range m.owned {
			add(o)
		}
	}
	for _, tp := range tps {
		add(m.owned[tp])
	}
	return list
}

// commitInBackground implements WithAutoCommit.
func (m *Member) commitInBackground() {
	if m.opts.IdleCommits {
		select {
		case m.requestLock <- struct{}{}:
		default:
			return
		}
	} else if err := m.lockRequests(m.ctx); err != nil {
		return // closing; Close commits
	}
	defer m.unlockRequests()
	ctx, cancel := context.WithTimeout(m.backgroundLimits())
	defer cancel()
	if err := m.sendCommit(ctx, m.dirty(nil)); err != nil && m.ctx.Err() == nil && !errors.Is(err, ErrLost) && !m.opts.IdleCommits {
		m.report(err)
	}
}

// sendCommit commits marks, dropping those of deleted topics. The caller holds m.requestLock.
func (m *Member) sendCommit(ctx context.Context, list []coordinator.OffsetCommit) error {
	results, err := m.send(ctx, list)
	errs := []error{err}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, r := range results {
		if r.Err != nil && !errors.Is(r.Err, coordinator.ErrUnknownTopicOrPartition) {
			errs = append(errs, r.Err)
		} else if o := m.owned[base.TopicPartition{Topic: r.Topic, Partition: r.Partition}]; o != nil {
			o.committed = max(o.committed, list[i].Offset)
		}
	}
	return errors.Join(errs...)
}

// send commits offsets and returns the results of those that were processed. The caller holds
// m.requestLock.
func (m *Member) send(ctx context.Context, list []coordinator.OffsetCommit) ([]coordinator.PartitionResult, error) {
	var results []coordinator.PartitionResult
	for part := range coordinator.CommitParts(m.group, list) {
		rs, err := m.sendSome(ctx, part, m.coord.CommitOffsets)
		if err != nil {
			m.env.Counters.CommitErrors.Add(1)
			return results, err
		}
		m.env.Counters.Commits.Add(int64(len(part)))
		results = append(results, rs...)
	}
	return results, nil
}

func (m *Member) sendSome(ctx context.Context, list []coordinator.OffsetCommit,
	commit func(context.Context, coordinator.CommitRequest) ([]coordinator.PartitionResult, error)) ([]coordinator.PartitionResult, error) {
	for again := true; ; again = false {
		m.mu.Lock()
		req := coordinator.CommitRequest{Group: m.group, Member: m.id, Epoch: m.epoch, InstanceID: m.opts.InstanceID, Offsets: list}
		m.mu.Unlock()
		results, err := commit(ctx, req)
		switch {
		case err == nil:
			return results, nil
		case again && errors.Is(err, coordinator.ErrStaleMemberEpoch):
			// A heartbeat response was lost; another heartbeat returns the current epoch.
			m.mu.Lock()
			m.full = true
			m.mu.Unlock()
			if err := m.sendHeartbeat(ctx); err != nil {
				return nil, coordhost.MapError(err)
			}
			if err := m.Err(); err != nil {
				return nil, err
			}
			continue
		case isLoss(err):
			m.lose(err)
			if lost := m.Err(); lost != nil && errors.Is(err, engine.ErrOutcomeUnknown) {
				return nil, fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, lost)
			} else if lost != nil {
				return nil, lost
			}
		}
		return nil, coordhost.MapError(err)
	}
}
