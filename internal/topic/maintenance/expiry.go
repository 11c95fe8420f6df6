package maintenance

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

const (
	// sweepInterval is the time between checks for expired rows.
	sweepInterval = time.Second
	// sweepWasteBytes is how much of a table may be read again per interval, on average, without being
	// due. It limits the cost of deadlines that do not follow the order of the records.
	sweepWasteBytes = 8 << 20
	// sweepTimeout limits one deletion, so that a partition without a quorum does not hold up the others.
	sweepTimeout = 10 * time.Second
)

// tableSweep is the state of the deletion of a table's expired rows. Only sweepExpired uses it.
type tableSweep struct {
	ttl        expiry.TTL
	partitions []*partitionSweep
	active     []*partitionSweep // may have work left in this interval
	wasted     int               // bytes, less sweepWasteBytes for each interval
}

// partitionSweep stays valid when the leadership moves, because all replicas have the same records.
type partitionSweep struct {
	expiry.Sweeper
	p               *catalog.Partition
	failing, warned bool // the last step failed; a malformed header was logged
}

// ttlChanges holds the topics whose TTL may have changed since sweepExpired last looked.
type ttlChanges struct {
	signal chan struct{} // capacity 1; never closed

	mu     sync.Mutex
	topics map[engine.TopicID]struct{}
}

// TTLChanged reports that the RowTTL of a topic in the catalog may have changed. It does not block.
func (m *Manager) TTLChanged(id engine.TopicID) { m.ttlChanges.add(id) }

func (c *ttlChanges) add(id engine.TopicID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.topics == nil {
		c.topics = make(map[engine.TopicID]struct{})
	}
	c.topics[id] = struct{}{}
	base.Signal(c.signal)
}

func (c *ttlChanges) take() (topics map[engine.TopicID]struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	topics, c.topics = c.topics, nil
	return topics
}

// sweepExpired deletes the expired rows of the partitions that this node leads, until the Log closes.
// While no table has a TTL, it has no timer.
func (m *Manager) sweepExpired() {
	m.o.Labels.Set(goroutine.Retention)
	for _, t := range m.o.Catalog.All() {
		if t.Config().RowTTL != 0 {
			m.ttlChanges.add(t.ID)
		}
	}
	if len(m.ttlChanges.signal) > 0 {
		m.backlog.expect(RowExpiry, 0) // it always starts at Open
	}
	for {
		select {
		case <-m.ttlChanges.signal:
		case <-m.o.Calls.Context().Done():
			return
		}
		m.sweepTables()
		m.Report(RowExpiry, true)
	}
}

// sweepTables returns when no table has a TTL, or the Log closes.
func (m *Manager) sweepTables() {
	// The timer is set before the clock is read, so that a test's clock cannot advance unnoticed.
	timer := m.o.Clock.NewTimer(sweepInterval)
	defer timer.Stop()
	busy := make(chan struct{})
	close(busy)
	tables := make(map[engine.TopicID]*tableSweep)
	active := make(map[engine.TopicID]*tableSweep) // may have work left in this interval
	m.updateSweeps(tables, active)
	for len(tables) > 0 {
		d := recordbatch.NewDecompressor(recordbatch.DefaultMaxDecompressedBytes)
		maps.DeleteFunc(active, func(_ engine.TopicID, t *tableSweep) bool { return t.wasted >= sweepWasteBytes || !m.sweepTable(t, d) })
		var more <-chan struct{}
		if len(active) > 0 {
			more = busy
		} else {
			m.Report(RowExpiry, !anyFailing(tables))
		}
		select {
		case <-more:
		case <-timer.C():
			timer.Reset(sweepInterval)
			for id, t := range tables {
				t.active, t.wasted = append(t.active[:0], t.partitions...), max(0, t.wasted-sweepWasteBytes)
				active[id] = t
			}
		case <-m.ttlChanges.signal:
			m.updateSweeps(tables, active)
		case <-m.o.Calls.Context().Done():
			return
		}
	}
}

// anyFailing reports whether the last step has failed in a partition that this node leads.
func anyFailing(tables map[engine.TopicID]*tableSweep) bool {
	for _, t := range tables {
		if slices.ContainsFunc(t.partitions, func(s *partitionSweep) bool { return s.failing }) {
			return true
		}
	}
	return false
}

// updateSweeps applies the changes of topics to the tables with a TTL. A table keeps its state if its TTL is
// the same, and otherwise becomes active.
func (m *Manager) updateSweeps(tables, active map[engine.TopicID]*tableSweep) {
	for id := range m.ttlChanges.take() {
		var s *topicconfig.Config
		topic := m.o.Catalog.ByID(id)
		if topic != nil {
			s = topic.Config()
		}
		if s == nil || s.RowTTL == 0 || !s.Table {
			delete(tables, id)
			delete(active, id)
			continue
		}
		ttl := expiry.TTL(s.RowTTL)
		if old := tables[id]; old != nil && old.ttl == ttl {
			continue
		}
		t := &tableSweep{ttl: ttl}
		for _, p := range topic.Partitions() {
			t.partitions = append(t.partitions, &partitionSweep{Sweeper: expiry.Sweeper{TTL: ttl}, p: p})
		}
		t.active = slices.Clone(t.partitions)
		tables[id], active[id] = t, t
	}
}

// sweepTable takes one step in each active partition, and reports whether any has work left.
func (m *Manager) sweepTable(t *tableSweep, d *recordbatch.Decompressor) (more bool) {
	t.active = slices.DeleteFunc(t.active, func(s *partitionSweep) bool {
		if !m.o.Engine.Leads(s.p.At) {
			s.failing = false
			return true
		}
		res, err := m.sweepPartition(s, m.o.Guard.Read(), d)
		m.reportSweep(s, res, err)
		t.wasted += res.WastedBytes
		return err != nil || !res.More
	})
	return len(t.active) > 0
}

// ExpireRows deletes the rows of a local replica that have expired, whether or not this node leads it. unconfirmed
// reports that some stay until the clock is confirmed.
func (m *Manager) ExpireRows(ctx context.Context, p *catalog.Partition) (unconfirmed bool, _ error) {
	c := p.Topic.Config()
	if c.RowTTL == 0 || !c.Table {
		return false, nil
	}
	d, now := recordbatch.NewDecompressor(recordbatch.DefaultMaxDecompressedBytes), m.o.Guard.Read()
	for s := (&partitionSweep{Sweeper: expiry.Sweeper{TTL: expiry.TTL(c.RowTTL)}, p: p}); ctx.Err() == nil; {
		res, err := m.sweepPartition(s, now, d)
		unconfirmed = unconfirmed || res.Unconfirmed
		if errors.Is(err, storetype.ErrRowChanged) { // the sweeper would wait for its clock
			s.Sweeper = expiry.Sweeper{TTL: s.TTL}
		} else if err != nil || !res.More {
			return unconfirmed, err
		}
	}
	return unconfirmed, context.Cause(ctx)
}

func (m *Manager) sweepPartition(s *partitionSweep, now clockguard.Reading, d *recordbatch.Decompressor) (expiry.Result, error) {
	if err := m.o.Calls.Begin(m.o.Calls.Context()); err != nil {
		return expiry.Result{}, err
	}
	defer m.o.Calls.End()
	stored, err := local.Open(s.p)
	if err != nil {
		return expiry.Result{}, err
	}
	res, err := s.Step(stored, now, d, func(keys [][]byte) error {
		ctx, cancel := context.WithTimeout(m.o.Calls.Context(), sweepTimeout)
		defer cancel()
		return m.o.DeleteExpired(ctx, s.p, keys, now)
	})
	return res, s.p.MapError(err)
}

// reportSweep logs the first of consecutive failures, and the partition's first malformed header.
func (m *Manager) reportSweep(s *partitionSweep, res expiry.Result, err error) {
	t := s.p.Topic
	if res.Malformed && !s.warned {
		s.warned = true
		m.o.Logger.Warn("ignoring header "+expiry.Header+", which must be Unix milliseconds as a decimal integer",
			"topic", t.Name, "partition", s.p.Number, "offset", res.MalformedAt)
	}
	failing := err != nil && m.o.Calls.Context().Err() == nil &&
		!errors.Is(err, storetype.ErrRowChanged) && !errors.Is(err, engine.ErrTopicDeleted) && !errors.Is(err, engine.ErrClosed)
	if failing && !s.failing {
		m.o.Logger.Warn("deleting expired rows failed", "topic", t.Name, "partition", s.p.Number, "err", err)
	}
	s.failing = failing
}
