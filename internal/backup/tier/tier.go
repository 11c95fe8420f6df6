// Package tier decides which batches of a topic move to remote storage, and which segments are no longer needed.
//
// Each node tiers its own replicas, as it compacts them. store.Partition.Tier does the moving, and package segments
// the requests.
//
// Replicas that cut the same segments share their objects. A replica is rebuilt without the bucket, but may then cut
// different segments, which cost up to one more copy. So may replicas on a link that breaks often, because segments shrink
// there. A segment that was stored but not confirmed can remain until its records expire.
//
// In a cluster, records can stay on disk about 20 minutes longer than local.retention.ms. A lagging replica extends that
// time. Each tiered batch still uses local disk: 37 bytes and a few index entries. All consumers share a cache of about 16
// segments. Looking for expired tiered records takes 1 LIST an hour per 1,000 segments, which is $0.94 a month per TiB at
// $5 per million.
//
// A cluster node whose directory was copied or moved raises an alert, and deletes nothing from the bucket. To resume
// deletions, start the node once with TakeOver. If a clone of a cluster has already used the original's bucket, shut the
// clone down, and start one original node once with TakeOver.
package tier

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// partitionsAtOnce is the number of partitions that upload concurrently, each from a buffer of one segment.
const partitionsAtOnce = 4

// Engine is the part of engine.Engine that a Manager uses.
type Engine interface {
	engine.Maintenance
	engine.Members
	RefreshConfigs(ctx context.Context) error
}

// Options configure a Manager. All are required.
type Options struct {
	Bucket  bucket.Bucket
	Catalog *catalog.Catalog
	Engine  Engine
	Store   *store.Store
	Guard   *clockguard.Guard
	Faults  *statelog.Log
	// Writable returns an error unless segments may be uploaded to the bucket. With ErrReadOnly, they are just not uploaded.
	Writable func(ctx context.Context) error
	// Reclaim frees the disk space of the batches that have moved.
	Reclaim func(ctx context.Context)
}

// ErrReadOnly is returned by Options.Writable for a Log that must not write to its bucket.
var ErrReadOnly = errors.New("the bucket is read-only")

// Manager tiers the partitions of a Log. It is safe for concurrent use.
type Manager struct {
	o                Options
	passing          chan struct{} // a mutex whose waiters can give up
	uploaded, errors atomic.Int64
	sizes            bucket.PartSize
	createdErr       error // of reading the first value of created

	mu         sync.Mutex
	topics     map[engine.TopicID]topicState
	collectErr error
	// created is above the ids that may have segments of a standalone Log. The store's next id would also cover a partition
	// that is about to enter the catalog, and make it look deleted.
	created base.PartitionID
}

// topicState is the result of a topic's last pass.
type topicState struct {
	bytes int64
	err   error
}

// Metrics describe a Manager as of its last pass.
type Metrics struct {
	Bytes, UploadedBytes, Errors int64
	Err                          error // of one of the topics that have failed
	CollectErr                   error // of the last Collector.Collect
}

// New returns a Manager, which has no goroutine of its own. No topic may be being created.
func New(o Options) *Manager {
	m := &Manager{o: o, passing: make(chan struct{}, 1), topics: make(map[engine.TopicID]topicState)}
	m.created, m.createdErr = nextPartition(o.Store)
	return m
}

// Metrics returns the current metrics.
func (m *Manager) Metrics() Metrics {
	out := Metrics{UploadedBytes: m.uploaded.Load(), Errors: m.errors.Load()}
	m.mu.Lock()
	defer m.mu.Unlock()
	out.CollectErr = m.collectErr
	for id, t := range m.topics {
		if m.o.Catalog.ByID(id) == nil {
			delete(m.topics, id)
			m.o.Faults.End(id)
			continue
		}
		out.Bytes += t.bytes
		if t.err != nil {
			out.Err = t.err
		}
	}
	return out
}

// Measure sets Metrics.Bytes before the first pass. It opens no partition.
func (m *Manager) Measure() {
	for _, t := range m.o.Catalog.All() {
		if !t.Config().EverRemote() {
			continue
		}
		var state topicState
		for _, p := range t.Partitions() {
			tiered, err := m.o.Store.TieredBytes(p.At.ID())
			state = topicState{state.bytes + tiered, cmp.Or(state.err, err)}
		}
		m.mu.Lock()
		m.topics[t.ID] = state
		m.mu.Unlock()
	}
}

// TierAll is Tier for all topics. It logs the errors, and reports whether there were none.
func (m *Manager) TierAll(ctx context.Context) bool {
	succeeded := true
	for _, t := range m.o.Catalog.All() {
		if err := m.Tier(ctx, t); err != nil {
			succeeded = false
		}
	}
	m.Metrics() // forgets deleted topics
	return succeeded
}

// Tier applies a topic's local retention to this node's replicas.
func (m *Manager) Tier(ctx context.Context, t *catalog.Topic) error {
	if !t.Config().EverRemote() {
		return nil
	}
	select {
	case m.passing <- struct{}{}:
		defer func() { <-m.passing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var checking base.WaitMutex // the check waits for the bucket, so others must not wait in the Once
	check := sync.OnceValue(func() error { return m.o.Writable(ctx) })
	p := &pass{Manager: m, now: m.o.Guard.Read(), writable: func() error {
		checking.Lock()
		defer checking.Unlock()
		return check()
	}}
	var all errgroup.Group
	all.SetLimit(partitionsAtOnce)
	for _, partition := range t.Partitions() {
		if m.o.Engine.Stores(partition.At) {
			all.Go(func() error { return p.partition(ctx, partition) })
		}
	}
	err := all.Wait()
	if p.moved.Load() > 0 {
		m.o.Reclaim(ctx)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.topics[t.ID] = (topicState{p.tiered.Load(), err})
	if err == nil {
		m.o.Faults.End(t.ID)
	} else {
		m.errors.Add(1)
		m.o.Faults.Begin(slog.LevelError, t.ID, "", err, "moving records to tiered storage failed; they stay on disk", "topic", t.Name)
	}
	return err
}

// pass is one call of Tier.
type pass struct {
	*Manager
	now           clockguard.Reading
	writable      func() error
	moved, tiered atomic.Int64
	// unavailable is the error of a failed upload. The other partitions would each wait for the same failure.
	unavailable atomic.Pointer[error]
	// thinLink is held during an upload while segments are limited. Uploads that shared such a link would all break.
	thinLink base.WaitMutex
}

func (p *pass) partition(ctx context.Context, partition *catalog.Partition) error {
	r, err := local.Open(partition)
	if err == nil {
		err = p.move(ctx, partition, r)
		tiered, failed := p.o.Store.TieredBytes(r.ID())
		p.tiered.Add(tiered)
		err = errors.Join(err, failed)
	}
	for _, transient := range []error{engine.ErrNoReplica, engine.ErrTopicDeleted, storetype.ErrPartitionDropped, storetype.ErrShardImporting, ErrReadOnly} {
		if errors.Is(err, transient) {
			return nil
		}
	}
	return partition.MapError(err)
}

func (p *pass) move(ctx context.Context, partition *catalog.Partition, r *store.Partition) error {
	c := partition.Topic.Config()
	var o store.TierOptions // with no limits, Tier only finds the references that a Raft snapshot has delivered
	if c.RemoteStorage && !c.RemoteCopyDisabled && p.unavailable.Load() == nil {
		var err error
		o, err = p.limits(c, r)
		if err != nil {
			return err
		}
	}
	o.Put, o.SizeLimit = p.put, p.sizeLimit
	moved, err := r.Tier(ctx, o)
	p.moved.Add(moved)
	p.uploaded.Add(moved)
	if err != nil || c.RemoteStorage || !p.o.Engine.Leads(partition.At) {
		return err
	}
	// Tiered storage was disabled, which requires remote.log.delete.on.disable.
	start, err := r.LocalStart()
	if err == nil && start > r.LogStart() {
		_, err = partition.At.Trim(ctx, start)
	}
	return err
}

func (m *Manager) sizeLimit() int64 { return m.sizes.Next(store.SegmentBytes) }

// put is store.TierOptions.Put.
func (p *pass) put(ctx context.Context, id base.PartitionID, end base.Offset, data []byte) (s store.Segment, err error) {
	if p.sizeLimit() < store.SegmentBytes {
		p.thinLink.Lock()
		defer p.thinLink.Unlock()
		if failed := p.unavailable.Load(); failed != nil {
			return s, *failed
		}
	}
	p.mu.Lock()
	p.created = max(p.created, id+1)
	p.mu.Unlock()
	if err = p.writable(); err == nil {
		_, notClustered := p.o.Engine.View()
		s, err = segments.SizingPutter(p.o.Bucket, notClustered == nil, &p.sizes)(ctx, id, end, data)
	}
	if failed := err; failed != nil {
		p.unavailable.Store(&failed)
	}
	return s, err
}

// limits evaluates the local retention. An incomplete segment waits for more batches until its first has exceeded the
// local retention time by the segment age. A limit on the size alone moves only complete ones, or slow writes would
// create a small object at each pass.
func (p *pass) limits(c *topicconfig.Config, r *store.Partition) (o store.TierOptions, err error) {
	before, ahead, bytes := int64(math.MinInt64), p.now.Reached+c.TimestampAhead().Milliseconds(), int64(-1)
	if c.LocalRetention > 0 {
		before = p.now.Confirmed - c.LocalRetention.Milliseconds()
	}
	if c.LocalRetentionBytes > 0 {
		bytes = c.LocalRetentionBytes
	}
	o.Below, err = r.LocalLimit(before, ahead, bytes)
	if err != nil || c.LocalRetention <= 0 || c.SegmentAge == topicconfig.Forever {
		return o, err
	}
	o.PartialBelow, err = r.LocalLimit(before-c.SegmentAge.Milliseconds(), ahead, -1)
	return o, err
}
