package maintenance

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

const (
	// compactionBackoffMax is the maximum backoff after a partition's compaction fails.
	compactionBackoffMax = time.Hour
	// compactionPassMax is how long a background pass waits for small partitions, in real time.
	compactionPassMax = 10 * time.Second
	// compactionDelayMin is the least time that a partition below its dirty ratio waits for compaction.
	compactionDelayMin = time.Hour
)

// Compact compacts a topic now, on the nodes that store its partitions.
func (m *Manager) Compact(ctx context.Context, t *catalog.Topic) (engine.Compacted, error) {
	if err := m.o.Calls.Begin(ctx); err != nil {
		return engine.Compacted{}, err
	}
	defer m.o.Calls.End()
	if _, err := toCompact(t); err != nil {
		return engine.Compacted{}, err
	}
	r, err := detach.Get(ctx, m.o.Calls.Offload, t.ID, func() (engine.Compacted, error) { return m.o.Engine.Compact(ctx, t.ID) })
	return r, t.MapError(err)
}

// toCompact returns the topic's current config, or an error if it cannot be compacted.
func toCompact(t *catalog.Topic) (*topicconfig.Config, error) {
	if err := t.Err(); err != nil {
		return nil, err
	}
	s := t.Config()
	if p := s.CleanupPolicy; !p.Compacts() {
		return nil, engine.WithTopic(t.Name, &engine.ConfigError{Property: "cleanup.policy", Value: p.String(), Rule: "must be compact for the topic to be compacted"})
	}
	return s, nil
}

// CompactLocal is this node's part of Compact, for its replicas of the partitions; nil means all.
func (m *Manager) CompactLocal(ctx context.Context, id engine.TopicID, numbers []int32) (res engine.Compacted, err error) {
	t, partitions, err := m.find(id, numbers)
	if err != nil {
		return res, err
	}
	ctx, end, err := m.beginWork(ctx, make(chan struct{}, 1)) // no shared lock: each partition waits for its lane
	if err != nil {
		return res, err
	}
	defer end()
	if _, err := toCompact(t); err != nil {
		return res, err
	}
	scope := compactionScope{groups: m.groupPositions(ctx)}
	for _, p := range m.stored(partitions) {
		one, err := m.compactNow(ctx, p, scope)
		res.Add(one)
		if err != nil && !t.Deleted() && !m.o.Engine.Stores(p.At) {
			continue // the replica has moved off this node
		}
		if err != nil {
			return res, err
		}
		res.Partitions++
	}
	return res, workError(ctx, m.o.Store.Reclaim(ctx))
}

// CompactTo compacts a local replica, unless it is compacted up to an offset and has no expired tombstones. It skips
// the active segment from segmentFrom on. awaited is set if a caller of Erase waits for it.
func (m *Manager) CompactTo(ctx context.Context, p *catalog.Partition, end, segmentFrom base.Offset, awaited bool) error {
	r, err := local.Open(p)
	// The first compaction that sees a tombstone never removes it.
	for run := 0; run < 2 && err == nil; run++ {
		if run == 0 && max(r.CompactedTo(), r.LogStart()) < end || isPast(r.Revisit(), m.o.Guard.Read().Reached) { // the store checks the confirmed time
			_, err = m.compactNow(ctx, p, compactionScope{skipsSegment: true, segmentFrom: segmentFrom, unlimited: awaited && !m.o.CompactionRateChosen})
		}
	}
	return err
}

// ResumeTo continues a CompactTo that the end of an earlier run of the program has interrupted. It begins no pass once the
// replica is compacted up to the offset, because this run may be too short for a whole one.
func (m *Manager) ResumeTo(ctx context.Context, p *catalog.Partition, end, segmentFrom base.Offset) error {
	r, err := local.Open(p)
	// The first compaction may only complete an interrupted pass, which ends below the offset.
	for run := 0; run < 2 && err == nil && max(r.CompactedTo(), r.LogStart()) < end; run++ {
		_, err = m.compactNow(ctx, p, compactionScope{skipsSegment: true, segmentFrom: segmentFrom, onlyResumes: true})
	}
	return err
}

// DropTombstones removes a local replica's tombstones below an offset, which all its groups and queues have passed, even if they
// have not expired. A CompactTo must have seen them.
func (m *Manager) DropTombstones(ctx context.Context, p *catalog.Partition, below base.Offset) error {
	_, err := m.compactNow(ctx, p, compactionScope{skipsSegment: true, expireBelow: below, unlimited: !m.o.CompactionRateChosen})
	return err
}

// compactNow compacts the partition once its lane is free.
func (m *Manager) compactNow(ctx context.Context, p *catalog.Partition, scope compactionScope) (res engine.Compacted, err error) {
	for ran := false; !ran && err == nil; {
		var r *store.Partition
		r, err = local.Open(p)
		if err != nil {
			break
		}
		lane := m.lanes.laneFor(p, r.SizeBytes())
		ran, err = m.inLane(ctx, p, lane, func(ctx context.Context) (err error) {
			res, err = m.compactInSteps(ctx, p, lane, scope)
			return err
		})
	}
	return res, err
}

// inLane waits until the lane is free and then calls fn, unless another lane is compacting the partition.
func (m *Manager) inLane(ctx context.Context, p *catalog.Partition, lane *compactionLane, fn func(context.Context) error) (ran bool, err error) {
	work, end, err := m.beginWork(ctx, lane.lock)
	if err != nil {
		return false, workError(ctx, err) // Close may have canceled ctx
	}
	defer end()
	if !compactionOf(p).running.CompareAndSwap(nil, lane) {
		return false, nil
	}
	defer compactionOf(p).running.Store(nil)
	return true, fn(work)
}

// compactionScope limits a compaction. The zero value covers the whole partition.
type compactionScope struct {
	skipsSegment bool        // the active segment,
	segmentFrom  base.Offset // except for its records below this offset
	onlyResumes  bool        // see store.CompactOptions.OnlyResume
	expireBelow  base.Offset // see store.CompactOptions.ExpireBelow
	unlimited    bool        // by CompactionBytesPerSecond
	// groups is nil for an erasure, which removes expired tombstones whether or not groups and queues have passed them.
	groups groupPositions
}

// inBackground is the scope of background compaction. After an interrupted pass, a further one may not be due.
func inBackground() compactionScope { return compactionScope{skipsSegment: true, onlyResumes: true} }

// compactOptions returns the store's compaction options.
func (m *Manager) compactOptions(c *topicconfig.Config, scope compactionScope) store.CompactOptions {
	o := store.CompactOptions{
		Guard:           m.o.Guard,
		MinLag:          max(0, c.MinCompactionLag),
		DeleteRetention: max(0, c.DeleteRetention),
		Ahead:           c.TimestampAhead(),
		ExpireBelow:     scope.expireBelow,
		OnlyResume:      scope.onlyResumes,
	}
	if scope.skipsSegment {
		o.SegmentAge, o.SegmentBytes, o.SegmentFrom = c.SegmentAge, c.SegmentBytes, scope.segmentFrom
		if c.SegmentAge == topicconfig.Forever {
			o.SegmentAge = math.MaxInt64
		}
		if c.MaxCompactionLag != topicconfig.Forever {
			o.SegmentAge = min(o.SegmentAge, c.MaxCompactionLag)
		}
	}
	return o
}

// compact compacts one partition. It must be called through inLane.
func (m *Manager) compact(ctx context.Context, p *catalog.Partition, lane *compactionLane, scope compactionScope) (res engine.Compacted, err error) {
	s, err := toCompact(p.Topic) // the config may have changed while other partitions were compacted
	if err != nil {
		return res, err
	}
	r, err := local.Open(p)
	if err != nil {
		return res, err
	}
	counters := &m.metrics.Compaction
	// account updates the result and the metrics, and returns the I/O since its last call.
	account := func(s store.CompactStats) int64 {
		read, written := s.BytesRead+s.SpillBytesRead-res.BytesRead, s.BytesWritten+s.SpillBytesWritten-res.BytesWritten
		res.Add(engine.Compacted{BytesRead: read, BytesWritten: written})
		m.metrics.CompactionBytesRead.Add(read)
		m.metrics.CompactionBytesWritten.Add(written)
		return read + written
	}
	began := m.o.Clock.Now()
	o := m.compactOptions(s, scope)
	o.KeepFrom = m.keptTombstones(ctx, p, r.Revisit(), scope)
	var stopped error // the topic was deleted or is no longer compacted
	o.Pace = func(ctx context.Context, s store.CompactStats) error {
		if bytes := account(s); !scope.unlimited {
			if err := m.lanes.spend(ctx, lane, bytes); err != nil {
				return err
			}
		}
		_, stopped = toCompact(p.Topic)
		return stopped
	}
	stats, err := r.Compact(ctx, o)
	if err == nil {
		compactionOf(p).completed.Store(new(m.o.Clock.Now()))
		compactionOf(p).resumed.Store(stats.Resumed)
		compactionOf(p).behind.Store(false)
	}
	account(stats)
	// A batch of tombstones grows when it gets its delete horizon, to which its timestamps become relative.
	res.RecordsRemoved, res.BytesRemoved = stats.RecordsRemoved, max(0, stats.BytesRemoved)
	counters.done(res.RecordsRemoved, res.BytesRemoved)
	if stats.RecordsRemoved > 0 || stats.BytesRemoved != 0 {
		m.hookLock <- struct{}{}
		defer func() { <-m.hookLock }()
		m.o.OnCompacted(p.Name(), res.RecordsRemoved, res.BytesRemoved)
	}
	if stopped != nil {
		return res, stopped
	}
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return res, context.Cause(ctx)
		}
		err = p.MapError(err)
		if !errors.Is(err, engine.ErrTopicDeleted) && !errors.Is(err, engine.ErrClosed) {
			counters.Errors.Add(1)
		}
		return res, err
	}
	m.o.Logger.Debug("partition compacted", "topic", p.Topic.Name, "partition", p.Number, "up_to", stats.CompactedTo,
		"records_removed", stats.RecordsRemoved, "bytes_removed", stats.BytesRemoved, "bytes_read", stats.BytesRead,
		"bytes_written", stats.BytesWritten, "spill_bytes", stats.SpillBytesWritten, "rounds", stats.Rounds,
		"took", m.o.Clock.Now().Sub(began))
	return res, nil
}
