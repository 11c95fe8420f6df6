package leat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/expiry"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topicconfig"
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
	p               *Partition
	failing, warned bool // the last step failed; a malformed header was logged
}

// ttlChanges holds the topics whose TTL may have changed since sweepExpired last looked.
type ttlChanges struct {
	signal chan struct{} // capacity 1; never closed

	mu     sync.Mutex
	topics map[TopicID]struct{}
}

func newTTLChanges() *ttlChanges { return &ttlChanges{signal: make(chan struct{}, 1)} }

func (c *ttlChanges) add(id TopicID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.topics == nil {
		c.topics = make(map[TopicID]struct{})
	}
	c.topics[id] = struct{}{}
	base.Signal(c.signal)
}

func (c *ttlChanges) take() (topics map[TopicID]struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	topics, c.topics = c.topics, nil
	return topics
}

// sweepExpired deletes the expired rows of the partitions that this node leads, until the Log closes.
// While no table has a TTL, it has no timer.
func (l *Log) sweepExpired() {
	l.labels.Set(goroutine.Retention)
	for {
		select {
		case <-l.maintenance.ttlChanges.signal:
		case <-l.calls.Context().Done():
			return
		}
		l.sweepTables()
	}
}

// sweepTables returns when no table has a TTL, or the Log closes.
func (l *Log) sweepTables() {
	// The timer is set before the clock is read, so that a test's clock cannot advance unnoticed.
	timer := l.cfg.Clock.NewTimer(sweepInterval)
	defer timer.Stop()
	busy := make(chan struct{})
	close(busy)
	tables := make(map[TopicID]*tableSweep)
	active := make(map[TopicID]*tableSweep) // may have work left in this interval
	l.updateSweeps(tables, active)
	for len(tables) > 0 {
		d := recordbatch.NewDecompressor(recordbatch.DefaultMaxDecompressedBytes)
		maps.DeleteFunc(active, func(_ TopicID, t *tableSweep) bool { return t.wasted >= sweepWasteBytes || !t.round(d) })
		var more <-chan struct{}
		if len(active) > 0 {
			more = busy
		}
		select {
		case <-more:
		case <-timer.C():
			timer.Reset(sweepInterval)
			for id, t := range tables {
				t.active, t.wasted = append(t.active[:0], t.partitions...), max(0, t.wasted-sweepWasteBytes)
				active[id] = t
			}
		case <-l.maintenance.ttlChanges.signal:
			l.updateSweeps(tables, active)
		case <-l.calls.Context().Done():
			return
		}
	}
}

// updateSweeps applies the changes of topics to the tables with a TTL. A table keeps its state if its TTL is
// the same, and otherwise becomes active.
func (l *Log) updateSweeps(tables, active map[TopicID]*tableSweep) {
	for id := range l.maintenance.ttlChanges.take() {
		var s *topicconfig.Config
		topic := l.topic(l.catalog.ByID(engine.TopicID(id)))
		if topic != nil {
			s = topic.entry.Config()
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
		for _, p := range topic.partitions() {
			t.partitions = append(t.partitions, &partitionSweep{Sweeper: expiry.Sweeper{TTL: ttl}, p: p})
		}
		t.active = slices.Clone(t.partitions)
		tables[id], active[id] = t, t
	}
}

// round takes one step in each active partition, and reports whether any has work left.
func (t *tableSweep) round(d *recordbatch.Decompressor) (more bool) {
	t.active = slices.DeleteFunc(t.active, func(s *partitionSweep) bool {
		if !s.p.topic.log.engine.Leads(s.p.entry.At) {
			return true
		}
		res, err := s.step(d)
		s.report(res, err)
		t.wasted += res.WastedBytes
		return err != nil || !res.More
	})
	return len(t.active) > 0
}

func (s *partitionSweep) step(d *recordbatch.Decompressor) (expiry.Result, error) {
	l := s.p.topic.log
	if err := l.begin(l.calls.Context()); err != nil {
		return expiry.Result{}, err
	}
	defer l.end()
	local, err := s.p.local()
	if err != nil {
		return expiry.Result{}, err
	}
	now := l.cfg.Clock.Now()
	res, err := s.Step(local, now.UnixMilli(), d, func(keys [][]byte) error {
		ctx, cancel := context.WithTimeout(l.calls.Context(), sweepTimeout)
		defer cancel()
		return s.p.deleteExpired(ctx, keys, expiryCheck{now}, false)
	})
	return res, s.p.mapError(err)
}

// report logs the first of consecutive failures, and the partition's first malformed header.
func (s *partitionSweep) report(res expiry.Result, err error) {
	t := s.p.topic
	if res.Malformed && !s.warned {
		s.warned = true
		t.log.cfg.Logger.Warn("ignoring header "+expiry.Header+", which must be Unix milliseconds as a decimal integer",
			"topic", t.entry.Name, "partition", s.p.entry.Number, "offset", res.MalformedAt)
	}
	failing := err != nil && t.log.calls.Context().Err() == nil &&
		!errors.Is(err, store.ErrRowChanged) && !errors.Is(err, ErrTopicDeleted) && !errors.Is(err, ErrClosed)
	if failing && !s.failing {
		t.log.cfg.Logger.Warn("deleting expired rows failed", "topic", t.entry.Name, "partition", s.p.entry.Number, "err", err)
	}
	s.failing = failing
}
