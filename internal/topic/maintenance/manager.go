package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// A pass at Open checks at readyPoll, for up to readyWait, whether the node is ready. Both are real time.
const readyPoll, readyWait = 100 * time.Millisecond, 10 * time.Second

// Options configures a Manager. Only CompactionLaneBytes is optional.
type Options struct {
	// ReadOnly rejects DeleteRecords, which does not pass through Engine.
	ReadOnly bool

	Catalog *catalog.Catalog
	Calls   *calls.Gate
	Store   *store.Store
	Engine  engine.Maintenance
	Clock   base.Clock
	Guard   *clockguard.Guard
	Logger  *slog.Logger
	Labels  *goroutine.Labels

	// RetentionInterval and CompactionInterval are the times between background passes. A negative value
	// disables them, as a negative Scrub.BytesPerSecond disables the scrub.
	RetentionInterval, CompactionInterval time.Duration
	CompactionBytesPerSecond              int64
	CompactionRateChosen                  bool // CompactionBytesPerSecond is not the default, and so also limits Erase
	Scrub                                 store.ScrubOptions
	// CompactionLaneBytes replaces the partition sizes at which the medium and the large lane begin.
	CompactionLaneBytes [2]int64

	Policy Policy
	// ShareGroups is engine.Queues.ShareGroups.
	ShareGroups func(ctx context.Context, p engine.Partition) ([]storetype.ShareGroup, error)
	Queues      Queues
	Groups      Groups
	// SlowestAggregate is aggregate.SlowestPosition.
	SlowestAggregate func(ctx context.Context, p *catalog.Partition) (base.Offset, error)
	// LoadGroups loads a partition of __consumer_offsets into its coordinator. If ctx ends, it continues in the background.
	LoadGroups func(ctx context.Context, partition int32) error
	// ExpireOffsets deletes the expired offsets in a partition of __consumer_offsets.
	ExpireOffsets func(ctx context.Context, partition int32) error
	// Ready returns an error while the node's replicas are catching up, and so may not have their leaders yet.
	Ready func(ctx context.Context) error
	// DeleteExpired deletes those of a table's rows that are still due at now.
	DeleteExpired func(ctx context.Context, p *catalog.Partition, keys [][]byte, now clockguard.Reading) error

	// OnCompactionPass is called before each background pass of compaction. It must not block.
	OnCompactionPass func()
	// OnRemoved is called when retention or DeleteRecords has advanced a log start offset.
	OnRemoved func(tp base.TopicPartition, from, to base.Offset)
	// OnCompacted is called when compaction has changed a partition. Calls are sequential.
	OnCompacted func(tp base.TopicPartition, recordsRemoved, bytesRemoved int64)
}

// Policy is the part of the stored deletion policy that can suspend retention and compaction.
type Policy interface {
	Retains() bool
	Compacts() bool
}

// Groups is the part of *groupadmin.Admin that tells where consumer groups read.
type Groups interface {
	Positions(ctx context.Context, found func(base.TopicPartition, base.Offset)) error
	EachOffset(ctx context.Context, found func(group string, tp base.TopicPartition, at base.Offset, unsubscribed bool)) error
}

// Queues is what maintenance needs from the queues that read a partition.
type Queues interface {
	// Resume is called before each background pass, to continue work that has failed before.
	Resume(ctx context.Context)
	// Keeps reports whether retention must wait for a queue's unfinished records.
	Keeps(group string) bool
	// Unattached returns the queues that have yet to attach p, and so need all its records.
	Unattached(p *catalog.Partition, attached []storetype.ShareGroup) []storetype.ShareGroup
	// Expired reports the unfinished jobs and the dead letters among the offsets [from, to) that retention has
	// removed. A queue without workers would not notice them otherwise.
	Expired(ctx context.Context, p *catalog.Partition, groups []storetype.ShareGroup, from, to base.Offset) error
	// DeleteRecords makes a queue drop the records below an offset, including its copies of them.
	DeleteRecords(ctx context.Context, p *catalog.Partition, group string, before base.Offset) error
}

// Manager runs the maintenance of one Log. It is safe for concurrent use.
type Manager struct {
	o       Options
	metrics Metrics

	retaining  chan struct{} // a mutex whose waiters can give up when their context is done
	lanes      *compactionLanes
	hookLock   chan struct{} // held during OnCompacted
	reclaims   atomic.Int64  // the calls of reclaimAfterCompaction that are not served yet
	sweeping   atomic.Bool   // set during Store.Sweep
	ttlChanges ttlChanges
	backlog    *backlog
	gaps       gaps
}

// New returns a Manager that works only on demand until Start is called.
func New(o Options) *Manager {
	m := &Manager{o: o, retaining: make(chan struct{}, 1), hookLock: make(chan struct{}, 1),
		lanes:      newCompactionLanes(o.CompactionBytesPerSecond, o.CompactionLaneBytes),
		ttlChanges: ttlChanges{signal: make(chan struct{}, 1)}}
	m.backlog = newBacklog(&m.o)
	return m
}

// Start starts the background goroutines, which end when Options.Calls closes. The timers of retention and
// compaction are running when it returns. On a full disk, it first applies retention.
func (m *Manager) Start() {
	m.o.Store.SetReserveUse(m.reserveUse)
	m.backlog.load()
	ctx := m.o.Calls.Context()
	m.o.Calls.Go(func() { m.backlog.run(ctx) })
	if d := m.o.CompactionInterval; d >= 0 {
		m.backlog.expect(Erasure, 0) // it always starts at Open
		m.every(d, m.backlog.expect(Compaction, d), goroutine.Compaction, m.compactAll)
	}
	if d := m.o.RetentionInterval; d >= 0 {
		retain, reclaim, expire := m.backlog.expect(Retention, d), m.backlog.expect(Reclamation, d), m.backlog.expect(OffsetExpiry, 0)
		m.every(d, retain || reclaim, goroutine.Retention, func(ctx context.Context) {
			m.o.Queues.Resume(ctx)
			m.loadGroups(ctx)
			m.retainAll(ctx)
			m.renewGaps(ctx)
		})
		m.o.Calls.Go(func() { m.expireOffsets(ctx, expire) })
		// A program may exit at its first rejected write, and so needs the space before Open returns.
		m.retainAtOnce(ctx, m.o.Store.Full())
		m.o.Calls.Go(m.retainPromptly)
	}
	m.o.Calls.Go(m.reclaimPromptly)
	m.o.Calls.Go(m.sweepExpired)
	if m.o.Scrub.BytesPerSecond >= 0 {
		atOnce := m.backlog.expect(Scrub, 0)
		m.o.Calls.Go(func() { m.scrub(ctx, atOnce) })
	}
}

// Every runs a job of the bucket by the rules of this package. pass reports whether it has finished the job. Start must
// have been called.
func (m *Manager) Every(name string, interval time.Duration, pass func(context.Context) bool) {
	job := Job(name)
	m.every(interval, m.backlog.expect(job, interval), goroutine.Remote, func(ctx context.Context) { m.Report(job, pass(ctx)) })
}

// Report records whether a job has reached its end.
func (m *Manager) Report(job Job, finished bool) {
	if m.o.Calls.Stopping().Err() == nil { // otherwise the job may have skipped some of its work
		m.backlog.report(job, finished)
	}
}

// Alerts describes the jobs that are overdue, a disk that is nearly full, and the groups whose next records were deleted.
func (m *Manager) Alerts() []string {
	return slices.Concat(m.backlog.alerts(), m.o.Store.SpaceAlerts(), m.unlimitedAlerts(), m.gapAlerts())
}

func (m *Manager) scrub(ctx context.Context, atOnce bool) {
	m.o.Labels.Set(goroutine.Scrub)
	o := m.o.Scrub
	if atOnce && o.Delay == 0 {
		o.Delay = time.Nanosecond
	}
	o.OnIdle = func() { m.Report(Scrub, true) }
	m.o.Store.Scrub(ctx, o)
}

// every calls fn on a background goroutine, waiting d before each call, until the Log closes.
// With atOnce, the first call waits only until the node is ready.
func (m *Manager) every(d time.Duration, atOnce bool, r goroutine.Role, fn func(ctx context.Context)) {
	m.o.Calls.Every(m.o.Clock, d, func() {
		m.o.Labels.Set(r)
		if atOnce {
			m.awaitReady(m.o.Calls.Context())
			fn(m.o.Calls.Context())
		}
	}, fn)
}

// awaitReady waits for up to readyWait until the node is ready. An earlier pass would find no partition that the node leads.
func (m *Manager) awaitReady(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	for m.o.Ready(ctx) != nil {
		if base.Sleep(ctx, base.SystemClock{}, readyPoll) != nil {
			return
		}
	}
}

// beginWork registers a call and acquires lock, a channel of capacity 1. The returned context is canceled with
// ctx or when the Log closes. If err is nil, the caller must call endWork.
func (m *Manager) beginWork(ctx context.Context, lock chan struct{}) (work context.Context, endWork func(), err error) {
	if err := m.o.Calls.Begin(ctx); err != nil {
		return nil, nil, err
	}
	work, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(m.o.Calls.Context(), func() { cancel(engine.ErrClosed) })
	select {
	case lock <- struct{}{}:
	case <-work.Done():
		stop()
		cancel(nil)
		m.o.Calls.End()
		return nil, nil, context.Cause(work)
	}
	return work, func() {
		<-lock
		stop()
		cancel(nil)
		m.o.Calls.End()
	}, nil
}

// workError is like engine.MapError, but replaces the context's error with its cause.
func workError(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return context.Cause(ctx)
	}
	return engine.MapError(err)
}

// stored filters for partitions stored on this node. Each node compacts its own replicas.
func (m *Manager) stored(partitions []*catalog.Partition) []*catalog.Partition {
	return where(partitions, m.o.Engine.Stores)
}

// led filters for partitions that this node leads, and so applies retention to.
func (m *Manager) led(partitions []*catalog.Partition) []*catalog.Partition {
	return where(partitions, m.o.Engine.Leads)
}

func where(partitions []*catalog.Partition, pred func(engine.Partition) bool) (out []*catalog.Partition) {
	for _, p := range partitions {
		if pred(p.At) {
			out = append(out, p)
		}
	}
	return out
}

// find returns a topic and those of the numbered partitions that exist, or all if numbers is nil.
func (m *Manager) find(id engine.TopicID, numbers []int32) (*catalog.Topic, []*catalog.Partition, error) {
	t := m.o.Catalog.ByID(id)
	if t == nil {
		return nil, nil, engine.ErrTopicDeleted
	}
	if numbers == nil {
		return t, t.Partitions(), nil
	}
	var found []*catalog.Partition
	for _, n := range numbers {
		if p, err := t.Partition(n); err == nil {
			found = append(found, p)
		}
	}
	return t, found, nil
}
