package tier

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"time"

	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/raftmeta"
)

// Needs returns the segments that the current state needs.
func (m *Manager) Needs(ctx context.Context) (segments.Needs, error) {
	next, used, err := m.partitions(ctx)
	if err != nil {
		return segments.Needs{}, err
	}
	// Higher ids are from a history that a restore has abandoned, and may be used again.
	n := segments.Needs{Deleted: segments.Unused(used, next), Floors: m.logStarts(ctx)}
	maps.DeleteFunc(n.Floors, func(_ base.PartitionID, start base.Offset) bool { return start == 0 })
	return n, ctx.Err()
}

// partitions returns the partition ids in use, and an id below which no partition is being created.
func (m *Manager) partitions(ctx context.Context) (next base.PartitionID, used []base.PartitionID, err error) {
	if err := m.o.Engine.RefreshConfigs(ctx); err != nil {
		return 0, nil, err
	}
	v, err := m.o.Engine.View()
	if err == nil { // the catalog may lag behind the metadata
		for shard := range v.Image.Shards() {
			for id := range v.Image.PartitionsOf(shard.ID) {
				used = append(used, id)
			}
		}
		return v.Image.NextPartition(), used, nil
	}
	if !errors.Is(err, engine.ErrNoCluster) {
		return 0, nil, err
	}
	m.mu.Lock()
	next = m.created
	m.mu.Unlock()
	for _, t := range m.o.Catalog.All() {
		for _, p := range t.Partitions() {
			used = append(used, p.At.ID())
		}
	}
	return next, used, m.createdErr
}

// nextPartition returns the id of a standalone Log's next partition.
func nextPartition(s *store.Store) (base.PartitionID, error) {
	stored, ok, err := s.Get(engine.NextPartitionIDSetting)
	if !ok || len(stored) != 8 {
		return 0, err
	}
	return base.PartitionID(binary.BigEndian.Uint64(stored)), err
}

// boundsTimeout bounds the wait for a partition's leader.
const boundsTimeout = 5 * time.Second

// logStarts returns the log start offsets of the tiered partitions. It omits those that are unavailable, which then keep
// their segments.
func (m *Manager) logStarts(ctx context.Context) segments.Floors {
	starts := make(segments.Floors)
	for _, t := range m.o.Catalog.All() {
		if t.Config().EverRemote() {
			for _, p := range t.Partitions() {
				if start, err := logStart(ctx, p); err == nil {
					starts[p.At.ID()] = start
				} else if ctx.Err() == nil && !t.Deleted() {
					m.errors.Add(1)
					m.o.Faults.Repeated(slog.LevelWarn, "log start", err, "a partition is unavailable; its expired segments stay in the bucket",
						"topic", t.Name, "partition", p.Number)
				}
			}
		}
	}
	return starts
}

func logStart(ctx context.Context, p *catalog.Partition) (base.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, boundsTimeout)
	defer cancel()
	start, _, err := p.LeaderBounds(ctx)
	return start, err
}

// IsController reports whether this node leads the metadata of a cluster.
func (m *Manager) IsController() (bool, error) {
	v, err := m.o.Engine.View()
	if err != nil {
		return false, err
	}
	controller, _ := v.Leader(raftmeta.MetadataShard)
	return controller == v.Self, nil
}

// Progress returns a number that changes with the topics, and with each write to a tiered one. It is 0 unless this node is
// the controller.
func (m *Manager) Progress(ctx context.Context) uint64 {
	if controller, _ := m.IsController(); !controller {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, boundsTimeout)
	defer cancel()
	sum := m.o.Catalog.Version()
	for _, t := range m.o.Catalog.All() {
		if t.Config().EverRemote() {
			for _, p := range t.Partitions() {
				if _, end, err := p.LeaderBounds(ctx); err == nil {
					sum += uint64(end)
				}
			}
		}
	}
	return sum
}

// CollectInterval is the time between calls of Collector.Collect.
const CollectInterval = time.Hour

// Collector deletes a cluster's segments one CollectInterval after they were last needed, when slow replicas and readers
// are done with them, and a clone has had time to respond. It is not safe for concurrent use.
type Collector struct {
	*Manager
	Clones   *CloneDetector
	segments segments.Collector
	due      segments.Floors // as of the previous call
	// What the floors were last computed from. The bucket is left alone while neither changes.
	starts  segments.Floors
	version uint64
}

// Collect does nothing unless this node is the controller. It logs its errors, and reports whether it has deleted the
// segments that the previous call found, or has found none.
func (c *Collector) Collect(ctx context.Context) (finished bool) {
	const key = "collect"
	hadDue := len(c.due) > 0
	err := c.collect(ctx)
	if errors.Is(err, ErrCloned) { // has its own alert
		c.due, c.starts, err = nil, nil, nil
	}
	c.mu.Lock()
	c.collectErr = err
	c.mu.Unlock()
	if err == nil {
		c.o.Faults.End(key)
	} else if ctx.Err() == nil {
		c.errors.Add(1)
		c.o.Faults.Begin(slog.LevelError, key, "", err, "deleting expired segments from tiered storage failed")
	}
	return err == nil && (hadDue || len(c.due) == 0)
}

func (c *Collector) collect(ctx context.Context) error {
	if controller, err := c.IsController(); !controller {
		c.due, c.starts = nil, nil
		return err
	}
	version, starts := c.o.Catalog.Version(), c.logStarts(ctx)
	if len(c.due) == 0 && c.starts != nil && version == c.version && maps.Equal(starts, c.starts) {
		return nil
	}
	if err := c.o.Writable(ctx); err != nil {
		return err
	}
	needs, err := c.Needs(ctx)
	if err != nil {
		return err
	}
	floors, err := c.segments.Pending(ctx, c.o.Bucket, needs)
	if err != nil {
		return err
	}
	c.due.Lower(needs)
	if len(c.due) > 0 {
		if announced, err := c.Clones.check(ctx, false); err != nil {
			return err
		} else if !announced {
			c.due = nil
		}
	}
	if err := c.segments.Collect(ctx, c.o.Bucket, c.due); err != nil {
		return err
	}
	maps.DeleteFunc(floors, func(id base.PartitionID, floor base.Offset) bool { return floor == c.due[id] })
	if len(floors) > 0 {
		if _, err := c.Clones.check(ctx, true); err != nil {
			return err
		}
	}
	c.due, c.starts, c.version = floors, starts, version
	return nil
}
