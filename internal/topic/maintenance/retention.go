package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// peekChunk is the number of partitions inspected per Store.Peek call.
const peekChunk = 256

// Retain applies retention to a topic now, on the nodes that lead its partitions.
func (m *Manager) Retain(ctx context.Context, t *catalog.Topic) (engine.Retained, error) {
	if err := m.o.Calls.Begin(ctx); err != nil {
		return engine.Retained{}, err
	}
	defer m.o.Calls.End()
	if err := t.Err(); err != nil {
		return engine.Retained{}, err
	}
	if rule := newRetentionRule(t.Config(), clockguard.Reading{}); !rule.byTime && !rule.bySize {
		return engine.Retained{}, nil
	}
	r, err := m.o.Engine.Retain(ctx, t.ID)
	m.gaps.checked.Store(false)
	return r, t.MapError(err)
}

// RetainLocal is this node's part of Retain. It must lead the partitions; nil means all.
func (m *Manager) RetainLocal(ctx context.Context, id engine.TopicID, numbers []int32) (engine.Retained, error) {
	t, partitions, err := m.find(id, numbers)
	if err != nil {
		return engine.Retained{}, err
	}
	ctx, end, err := m.beginWork(ctx, m.retaining)
	if err != nil {
		return engine.Retained{}, err
	}
	defer end()
	if err := t.Err(); err != nil {
		return engine.Retained{}, err
	}
	var first error
	res, err := m.retainTopic(ctx, t, partitions, func(_ *catalog.Partition, err error) {
		if first == nil {
			first = err
		}
	})
	if err == nil {
		err = first
	}
	if res.Partitions > 0 {
		err = errors.Join(err, m.Reclaim(ctx))
	}
	return res, err
}

// retainAll runs one pass of background retention.
func (m *Manager) retainAll(ctx context.Context) {
	ctx, end, err := m.beginWork(ctx, m.retaining)
	if err != nil {
		return // the Log is closing
	}
	defer end()
	began, failures := m.o.Guard.Read(), m.metrics.Retention.Errors.Load()
	m.retainTopics(ctx, func(t *catalog.Topic) []*catalog.Partition { return m.led(t.Partitions()) })
	if ctx.Err() != nil || m.o.Store.Failure() != nil {
		return // a disk failure has already been reported
	}
	m.Report(Retention, m.metrics.Retention.Errors.Load() == failures)
	m.ReclaimDue(ctx)
	if ctx.Err() == nil {
		m.o.Guard.Swept(began)
	}
}

// retainTopics applies background retention to the chosen partitions of each topic, and logs the results. It reports whether
// it has removed records. The caller must hold m.retaining.
func (m *Manager) retainTopics(ctx context.Context, choose func(*catalog.Topic) []*catalog.Partition) (removed bool) {
	for _, t := range m.o.Catalog.All() {
		if ctx.Err() != nil || m.o.Store.Failure() != nil || !m.o.Policy.Retains() {
			break
		}
		partitions := choose(t)
		if len(partitions) == 0 {
			continue
		}
		res, err := m.retainTopic(ctx, t, partitions, func(p *catalog.Partition, err error) {
			if !errors.Is(err, engine.ErrTopicDeleted) && !errors.Is(err, engine.ErrClosed) {
				m.o.Logger.Warn("retention failed", "topic", t.Name, "partition", p.Number, "err", err)
			}
		})
		if err != nil && ctx.Err() == nil {
			m.o.Logger.Warn("retention failed", "topic", t.Name, "err", err)
		}
		if res.Partitions > 0 {
			removed = true
			m.o.Logger.Info("retention removed records", "topic", t.Name,
				"partitions", res.Partitions, "records", res.RecordsRemoved, "bytes", res.BytesRemoved)
		}
	}
	return removed
}

// retentionRule is a topic's retention policy, evaluated at one point in time.
type retentionRule struct {
	byTime     bool
	before     int64 // ms; older batches are deleted
	ahead      int64 // ms; later timestamps are implausible
	bySize     bool
	limitBytes int64

	corrections clockguard.Corrections
}

func newRetentionRule(c *topicconfig.Config, now clockguard.Reading) retentionRule {
	r := retentionRule{corrections: now.Corrections}
	if !c.CleanupPolicy.Deletes() {
		return r
	}
	if c.Retention != topicconfig.Forever {
		r.byTime, r.before, r.ahead = true, now.Confirmed-c.Retention.Milliseconds(), now.Reached+c.TimestampAhead().Milliseconds()
	}
	if c.RetentionBytes != topicconfig.Unlimited {
		r.bySize, r.limitBytes = true, c.RetentionBytes
	}
	return r
}

// retentionState caches the last peek at a partition, so that most partitions cost one comparison
// per pass and unused ones are never opened. It is guarded by Manager.retaining.
type retentionState struct {
	seen bool
	kept bool // a queue stopped the last trim
	// oldest is the largest timestamp of the first batch in ms, or -1 if unknown. No batch expires
	// before that one, unless the timestamp is implausible.
	oldest int64
	// bytes is valid until the partition is opened, as it cannot change before then.
	bytes int64
}

func retentionOf(p *catalog.Partition) *retentionState { return catalog.State[retentionState](p) }

// due reports whether the partition may have records to delete. For an open partition it uses the
// current size.
func (r *retentionRule) due(p *catalog.Partition) bool {
	s := retentionOf(p)
	bytes := s.bytes
	if stored := local.Opened(p.At); stored != nil {
		bytes = stored.SizeBytes()
		if stored.LogStart() == stored.HighWatermark() {
			return false
		}
	}
	return bytes > 0 && (r.byTime && (s.oldest < r.before || s.oldest > r.ahead) || r.bySize && bytes > r.limitBytes)
}

// retainTopic applies retention to partitions of a topic. It calls failed for each one that cannot be
// inspected or trimmed.
func (m *Manager) retainTopic(ctx context.Context, t *catalog.Topic, partitions []*catalog.Partition, failed func(*catalog.Partition, error)) (res engine.Retained, err error) {
	now := m.o.Guard.Read()
	rule := newRetentionRule(t.Config(), now)
	if !rule.byTime && !rule.bySize {
		return res, nil
	}
	defer func() { m.metrics.Retention.done(res.RecordsRemoved, res.BytesRemoved) }()
	fail := func(p *catalog.Partition, err error) {
		if !errors.Is(err, engine.ErrTopicDeleted) && !errors.Is(err, engine.ErrClosed) {
			m.metrics.Retention.Errors.Add(1)
		}
		res.Failed++
		failed(p, err)
	}
	for chunk := range slices.Chunk(partitions, peekChunk) {
		if err := m.peekForRetention(t, chunk, fail); err != nil {
			return res, err
		}
		for _, p := range chunk {
			if ctx.Err() != nil {
				return res, context.Cause(ctx)
			}
			// The config may have changed while other partitions were trimmed.
			rule = newRetentionRule(t.Config(), now)
			if !retentionOf(p).seen || !rule.due(p) {
				continue
			}
			trim, err := m.retainPartition(p, &rule)
			switch {
			case err != nil:
				fail(p, err)
			case trim.To > trim.From:
				res.Partitions++
				res.RecordsRemoved += trim.Records
				res.BytesRemoved += trim.Bytes
			}
		}
	}
	return res, nil
}

// peekForRetention fills in the missing retention states.
func (m *Manager) peekForRetention(t *catalog.Topic, partitions []*catalog.Partition, failed func(*catalog.Partition, error)) error {
	var unseen []*catalog.Partition
	var ids []base.PartitionID
	for _, p := range partitions {
		if !retentionOf(p).seen {
			unseen = append(unseen, p)
			ids = append(ids, p.At.ID())
		}
	}
	if len(ids) == 0 {
		return nil
	}
	err := m.o.Store.Peek(ids, func(i int, k store.Peek, err error) {
		if err != nil {
			*retentionOf(unseen[i]) = retentionState{}
			failed(unseen[i], unseen[i].MapError(err))
			return
		}
		*retentionOf(unseen[i]) = retentionState{seen: true, kept: retentionOf(unseen[i]).kept, oldest: k.OldestTimestamp, bytes: k.Bytes}
	})
	if err != nil {
		return fmt.Errorf("topic %q: %w", t.Name, engine.MapError(err))
	}
	return nil
}

// retainPartition applies retention to one partition.
func (m *Manager) retainPartition(p *catalog.Partition, rule *retentionRule) (storetype.TrimStats, error) {
	r, err := local.Open(p)
	if err != nil {
		return storetype.TrimStats{}, err
	}
	to := r.LogStart()
	if rule.byTime {
		at, err := r.ExpiredBefore(rule.before, rule.ahead, rule.corrections...)
		if err != nil {
			return storetype.TrimStats{}, p.MapError(err)
		}
		to = max(to, at)
	}
	if rule.bySize {
		at, err := r.OffsetForSize(rule.limitBytes)
		if err != nil {
			return storetype.TrimStats{}, p.MapError(err)
		}
		to = max(to, at)
	}
	var trim storetype.TrimStats
	var queues []storetype.ShareGroup
	if to > r.LogStart() {
		queues, err = m.o.ShareGroups(context.Background(), p.At)
		if err == nil {
			to = m.keptForQueues(p, append(m.o.Queues.Unattached(p, queues), queues...), to)
		}
	}
	if err == nil && to > r.LogStart() {
		trim, err = m.o.Engine.Expire(context.Background(), p.At, to)
	}
	if err != nil {
		return trim, p.MapError(err)
	}
	retentionOf(p).seen = false // the oldest batch may have changed
	if trim.To > trim.From {
		m.o.Logger.Debug("retention advanced the log start offset", "topic", p.Topic.Name, "partition", p.Number,
			"from", trim.From, "to", trim.To, "records", trim.Records, "bytes", trim.Bytes)
		m.gaps.checked.Store(false)
		m.o.OnRemoved(p.Name(), trim.From, trim.To)
	}
	return trim, m.o.Queues.Expired(m.o.Calls.Context(), p, queues, trim.From, trim.To)
}

// keptForQueues lowers the offset to which retention would trim, to the first that a queue keeps.
func (m *Manager) keptForQueues(p *catalog.Partition, groups []storetype.ShareGroup, to base.Offset) base.Offset {
	limit, by := to, ""
	for _, g := range groups {
		if g.Floor < limit && m.o.Queues.Keeps(g.Name) {
			limit, by = g.Floor, g.Name
		}
	}
	if by != "" && !retentionOf(p).kept {
		m.o.Logger.Warn("retention is waiting for a queue", "topic", p.Topic.Name, "partition", p.Number, "group", by, "offset", limit)
	}
	retentionOf(p).kept = by != ""
	if retentionOf(p).kept {
		m.metrics.RetentionWaits.Add(1)
	}
	return limit
}
