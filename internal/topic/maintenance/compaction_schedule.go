package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// compactionState is a partition's compaction state.
type compactionState struct {
	// peeked is set if the partition was unopened at the first check and had no new records. bytes and
	// revisit are from that check. Only compactAll uses these fields.
	seen, peeked   bool
	bytes, revisit int64
	completed      atomic.Pointer[time.Time]         // the end of the last compaction
	failed         atomic.Pointer[compactionFailure] // the last failure in the background
	behind         atomic.Bool                       // resumed is set, and the background pass has left more that is due
	resumed        atomic.Bool                       // the last compaction continued an interrupted one
	running        atomic.Pointer[compactionLane]    // the lane that is compacting the partition
}

func compactionOf(p *catalog.Partition) *compactionState { return catalog.State[compactionState](p) }

// compactionFailure is the backoff after a failed compaction.
type compactionFailure struct {
	notBefore time.Time
	backoff   time.Duration
}

// compactionCandidate is a partition that is due for compaction.
type compactionCandidate struct {
	p       *catalog.Partition
	lane    *compactionLane
	overdue bool // by max.compaction.lag.ms
	ratio   float64
	// delay is how long the lane's partitions wait if they are below their dirty ratio.
	delay time.Duration
}

// compactAll runs one pass of background compaction: it hands the due partitions to those lanes that
// have finished their previous ones. It waits only for the internal and the small lane, and only for
// compactionPassMax, so that a long compaction does not postpone the next pass.
func (m *Manager) compactAll(ctx context.Context) {
	m.o.OnCompactionPass()
	if m.o.RetentionInterval < 0 { // otherwise the retention pass truncates the Raft logs, which keep batches from compaction
		m.o.Engine.ReleaseSpace(ctx, deferredBytesMin)
	}
	lanes := m.lanes
	unclean := make(map[*compactionLane][]*catalog.Partition)
	bytes := make(map[*compactionLane]int64)
	for _, t := range m.o.Catalog.All() {
		if ctx.Err() != nil || m.o.Store.Failure() != nil {
			return
		}
		m.eachUnclean(t, func(p *catalog.Partition, size int64) {
			lane := lanes.laneFor(p, size)
			unclean[lane], bytes[lane] = append(unclean[lane], p), bytes[lane]+size
		})
	}
	due := make(map[*compactionLane][]compactionCandidate)
	for lane, partitions := range unclean {
		delay := m.o.Store.Pace(bytes[lane], compactionDelayMin)
		for _, p := range partitions {
			if ctx.Err() != nil {
				return
			}
			if c, ok := m.compactable(p, delay); ok {
				due[c.lane] = append(due[c.lane], c)
			}
		}
	}
	var awaited []chan struct{}
	pass := compactionPass{m: m}
	pass.lanes.Store(int32(len(lanes.all())))
	for _, lane := range lanes.all() {
		switch {
		case lane.busy.Load(): // an earlier pass reports the result
			m.o.Calls.Go(func() { m.reclaimAfterCompaction(ctx) }) // frees what the lane has removed so far
		case len(due[lane]) > 0:
			lane.busy.Store(true)
			done := make(chan struct{})
			m.o.Calls.Go(func() {
				defer close(done)
				m.compactEach(ctx, due[lane])
				pass.laneEnded(unclean[lane])
				lane.busy.Store(false)
				if ctx.Err() == nil && m.o.Store.Failure() == nil {
					m.reclaimAfterCompaction(ctx)
				}
			})
			if lane == &lanes.internal || lane == &lanes.small {
				awaited = append(awaited, done)
			}
		default:
			pass.laneEnded(unclean[lane])
		}
	}
	timeout := time.NewTimer(compactionPassMax)
	defer timeout.Stop()
	for _, done := range awaited {
		select {
		case <-done:
		case <-timeout.C:
			return
		}
	}
}

// compactionPass reports the result of a pass, once all its lanes have ended.
type compactionPass struct {
	m          *Manager
	lanes      atomic.Int32 // that have not ended
	unfinished atomic.Bool
}

// laneEnded takes the partitions of a lane that were unclean at the start of the pass.
func (c *compactionPass) laneEnded(partitions []*catalog.Partition) {
	for _, p := range partitions {
		if s := compactionOf(p); s.failed.Load() != nil || s.behind.Load() {
			c.unfinished.Store(true)
		}
	}
	if c.lanes.Add(-1) == 0 {
		c.m.Report(Compaction, !c.unfinished.Load())
	}
}

// compactEach compacts partitions in the background: overdue ones first, then by descending dirty ratio
// (Kafka's filthiest log).
func (m *Manager) compactEach(ctx context.Context, due []compactionCandidate) {
	slices.SortStableFunc(due, func(a, b compactionCandidate) int {
		if a.overdue != b.overdue {
			if a.overdue {
				return -1
			}
			return 1
		}
		return cmp.Compare(b.ratio, a.ratio)
	})
	scope := inBackground()
	scope.groups = m.groupPositions(ctx)
	for _, c := range due {
		_, err := m.inLane(ctx, c.p, c.lane, func(ctx context.Context) error {
			// The partition may have been compacted or moved while it waited.
			if !m.o.Engine.Stores(c.p.At) {
				return nil
			}
			if _, ok := m.compactable(c.p, c.delay); !ok {
				return nil
			}
			if _, err := m.compact(ctx, c.p, c.lane, scope); err == nil {
				compactionOf(c.p).failed.Store(nil)
			} else if ctx.Err() == nil {
				m.compactionFailed(c.p, err)
			}
			if compactionOf(c.p).resumed.Load() && ctx.Err() == nil {
				_, due := m.compactable(c.p, c.delay)
				compactionOf(c.p).behind.Store(due)
			}
			return cmp.Or(ctx.Err(), m.o.Store.Failure())
		})
		if err != nil {
			return // the Log is closing or its disk has failed
		}
	}
}

// compactionFailed logs a failure and backs off exponentially, since each attempt may read a large
// log before it fails.
func (m *Manager) compactionFailed(p *catalog.Partition, err error) {
	if errors.Is(err, engine.ErrTopicDeleted) || errors.Is(err, engine.ErrInvalidConfig) || errors.Is(err, engine.ErrClosed) || errors.Is(err, storetype.ErrFailed) {
		return
	}
	var last time.Duration
	if f := compactionOf(p).failed.Load(); f != nil && !errors.Is(err, storetype.ErrDiskFull) { // the run may have freed space
		last = f.backoff
	}
	backoff := base.NextDelay(last, max(m.o.CompactionInterval, time.Second), compactionBackoffMax)
	compactionOf(p).failed.Store(&compactionFailure{m.o.Clock.Now().Add(backoff), backoff})
	m.o.Logger.Warn("compaction failed", "topic", p.Topic.Name, "partition", p.Number, "err", err, "retry_in", backoff)
}

// eachUnclean calls fn with the size of each partition that has new records or expired tombstones.
func (m *Manager) eachUnclean(t *catalog.Topic, fn func(p *catalog.Partition, bytes int64)) {
	if !t.Config().CleanupPolicy.Compacts() || !m.o.Policy.Compacts() {
		return
	}
	now := m.o.Guard.Read().Confirmed
	for chunk := range slices.Chunk(m.stored(t.Partitions()), peekChunk) {
		if err := m.peekForCompaction(t, chunk); err != nil {
			if !errors.Is(err, engine.ErrClosed) {
				m.o.Logger.Warn("compaction failed", "topic", t.Name, "err", err)
			}
			return
		}
		for _, p := range chunk {
			switch r := local.Opened(p.At); {
			case compactionOf(p).running.Load() != nil:
			case r != nil:
				if isPast(r.Revisit(), now) || hasNewRecords(r) {
					fn(p, r.SizeBytes())
				}
			case !compactionOf(p).peeked || isPast(compactionOf(p).revisit, now):
				fn(p, compactionOf(p).bytes)
			}
		}
	}
}

// isPast reports whether the time of store.Partition.Revisit has come.
func isPast(revisit, now int64) bool { return revisit != 0 && revisit <= now }

// hasNewRecords reports whether r has records that compaction has not seen.
func hasNewRecords(r *store.Partition) bool {
	return max(r.CompactedTo(), r.LogStart()) < r.HighWatermark()
}

// peekForCompaction determines, once per partition, which unopened partitions have no new records.
func (m *Manager) peekForCompaction(t *catalog.Topic, partitions []*catalog.Partition) error {
	var unseen []*catalog.Partition
	var ids []base.PartitionID
	for _, p := range partitions {
		if !compactionOf(p).seen && local.Opened(p.At) == nil {
			unseen = append(unseen, p)
			ids = append(ids, p.At.ID())
		}
	}
	if len(ids) == 0 {
		return nil
	}
	err := m.o.Store.Peek(ids, func(i int, k store.Peek, err error) {
		c := compactionOf(unseen[i])
		c.seen = true
		// If the peek fails, the partition is opened, which reports the error.
		c.peeked = err == nil && max(k.CompactedTo, k.LogStart) >= k.HighWatermark
		c.bytes, c.revisit = k.Bytes, k.Revisit
	})
	if err != nil {
		return fmt.Errorf("topic %q: %w", t.Name, engine.MapError(err))
	}
	return nil
}

// compactable reports whether the partition is due for compaction. An error counts as a failed compaction.
func (m *Manager) compactable(p *catalog.Partition, delay time.Duration) (compactionCandidate, bool) {
	out, ok, err := m.checkCompactable(p, delay)
	if err != nil && !p.Topic.Deleted() {
		m.metrics.Compaction.Errors.Add(1)
		m.compactionFailed(p, err)
	}
	return out, ok && err == nil
}

// checkCompactable applies Kafka's rules, the dirty ratio and max.compaction.lag.ms. Under those alone, a
// quiet partition would keep superseded values and tombstones forever. So once delay has passed since its
// last compaction, it is also due if a new record is older than that, or if a tombstone has expired.
func (m *Manager) checkCompactable(p *catalog.Partition, delay time.Duration) (out compactionCandidate, ok bool, err error) {
	c := p.Topic.Config()
	now := m.o.Clock.Now()
	if f := compactionOf(p).failed.Load(); f != nil && now.Before(f.notBefore) && f.notBefore.Sub(now) <= f.backoff {
		return out, false, nil
	}
	r, err := local.Open(p)
	if err != nil {
		return out, false, err
	}
	out = compactionCandidate{p: p, lane: m.lanes.laneFor(p, r.SizeBytes()), delay: delay}
	last := compactionOf(p).completed.Load()
	rested := last == nil || now.Sub(*last).Abs() >= delay // the clock may have jumped back
	clock := m.o.Guard.Read()
	expired := rested && isPast(r.Revisit(), clock.Confirmed)
	if !hasNewRecords(r) {
		return out, expired, nil
	}
	found, err := r.Cleanable(m.compactOptions(c, inBackground()))
	if err != nil || found.Bytes == 0 {
		return out, expired, p.MapError(err)
	}
	out.ratio = found.Ratio
	if c.MaxCompactionLag != topicconfig.Forever || rested {
		ms, dirty, err := r.OldestDirty(clock.Reached + c.TimestampAhead().Milliseconds())
		if err != nil {
			return out, false, p.MapError(err)
		}
		out.overdue = dirty && c.MaxCompactionLag != topicconfig.Forever && ms < now.Add(-c.MaxCompactionLag).UnixMilli()
		expired = expired || rested && dirty && ms < now.Add(-delay).UnixMilli()
	}
	return out, out.overdue || expired || found.Ratio > max(0, c.MinCleanableDirtyRatio), nil
}
