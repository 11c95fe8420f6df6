package share

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
)

// Backend stores one share partition. Only one goroutine at a time calls it.
type Backend interface {
	queue.Storage
	// Recover is called before this node first loads the share partition. It must make all earlier
	// writes readable. It reports whether the embedded members that hold locks may still be running.
	Recover() (membersSurvive bool, err error)
	// Write stores a step, and returns when it is durable and readable. A Write without Ops stores
	// nothing, but must fail if this node no longer leads.
	//
	// Write may call applied, from any goroutine and before it returns, once no later commit of a
	// transaction can become durable without the step. Holds are then reported early.
	Write(w queue.Write, applied func()) error
}

// Replica is a share partition on the node that leads its partition.
type Replica struct {
	Group     string
	Topic     string
	Partition int32
	Records   *store.Partition
	Backend   Backend
}

// Options configure a Manager. All fields are required.
type Options struct {
	Clock  base.Clock
	Logger *slog.Logger
	Labels *goroutine.Labels
	Memory memory.Budget
	// Config returns a group's settings, and a channel that is closed when they may have changed.
	Config func(group string) (sharetype.Config, <-chan struct{})
	// Compacts reports whether a topic is compacted, and HasStreams whether it has event streams.
	Compacts, HasStreams func(topic string) bool
	// MoveDead produces dead letters in transactions that accept them as member m. After an error,
	// those that it has not accepted are passed to it again later.
	MoveDead func(ctx context.Context, group string, from base.TopicPartition, m queue.Member, dead []queue.Delivery) error
	// KeepDead leaves dead letters in their partitions, for a Log that cannot produce.
	KeepDead bool
}

// Manager runs the share partitions that a node leads. It is safe for concurrent use.
type Manager struct {
	opts   Options
	steady func() time.Time
	epoch  time.Time       // zero of queue.Time.Steady
	ctx    context.Context // canceled by Close, with mu held
	cancel context.CancelFunc
	wg     sync.WaitGroup

	readAhead *readAhead
	gone      atomic.Pointer[func(queue.Member) bool] // see SetGone
	started   atomic.Pointer[serverStart]             // see ServerStarted

	mu         sync.Mutex
	partitions map[base.PartitionID]map[string]*partition
	totals     Totals
}

// NewManager returns a Manager, which must be closed.
func NewManager(o Options) *Manager {
	m := &Manager{opts: o, steady: base.Steady(o.Clock), readAhead: newReadAhead(o.Memory.Scale(readAheadBytes)),
		partitions: make(map[base.PartitionID]map[string]*partition)}
	m.epoch = m.steady()
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Local returns a handle to a share partition. It loads nothing.
func (m *Manager) Local(r Replica) *Local { return &Local{m, r} }

// Settle starts a step that applies the outcome of ended transactions. It does not block.
func (m *Manager) Settle(id base.PartitionID, group string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.partitions[id][group]; p != nil && m.ctx.Err() == nil {
		p.enqueueLocked(&call{lazy: true, done: make(chan struct{})})
	}
}

// SetGone ends the locks of the members that match as if they had expired, also in share partitions that are loaded
// before the next call. With order by key the locks must still run out, in case a member is running after all.
// SetGone does not block.
func (m *Manager) SetGone(match func(queue.Member) bool) {
	m.gone.Store(&match)
	m.wakeAll()
}

// serverStart is the latest call of ServerStarted.
type serverStart struct {
	at      time.Time
	timeout time.Duration
}

// ServerStarted gives the workers of dialed Logs a timeout to reclaim their locks, also in the share partitions that are
// loaded within base.ReclaimWindow. It does not block.
func (m *Manager) ServerStarted(timeout time.Duration) {
	m.started.Store(&serverStart{time.Now(), timeout})
	m.wakeAll()
}

func (m *Manager) wakeAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, groups := range m.partitions {
		for _, p := range groups {
			base.Signal(p.called)
		}
	}
}

// Unload forgets the share partitions of a partition that was deleted or has another leader. Requests
// that wait for a step fail with cause. It does not block.
func (m *Manager) Unload(id base.PartitionID, cause error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.partitions[id] {
		p.stop(cause)
	}
	delete(m.partitions, id)
}

// Close waits for the steps in progress. Other requests fail with storetype.ErrClosed.
func (m *Manager) Close() {
	m.mu.Lock()
	for _, groups := range m.partitions {
		for _, p := range groups {
			p.stop(storetype.ErrClosed)
		}
	}
	m.cancel()
	m.mu.Unlock()
	m.wg.Wait()
}

func (m *Manager) submit(l *Local, c *call) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := l.Records.ID()
	switch {
	case m.ctx.Err() != nil:
		return storetype.ErrClosed
	case l.Records.Leaving():
		return storetype.ErrPartitionDropped
	case m.partitions[id] == nil:
		m.partitions[id] = make(map[string]*partition)
	}
	p := m.partitions[id][l.Group]
	if p == nil {
		p = newPartition(l)
		m.partitions[id][l.Group] = p
	}
	p.enqueueLocked(c)
	return nil
}

func (m *Manager) forgetLocked(p *partition) {
	p.stop(sharetype.ErrNoState)
	id := p.Records.ID()
	if groups := m.partitions[id]; groups[p.Group] == p {
		delete(groups, p.Group)
		if len(groups) == 0 {
			delete(m.partitions, id)
		}
	}
}

func (m *Manager) now() queue.Time {
	return queue.Time{Wall: m.opts.Clock.Now().UnixMilli(), Steady: m.steady().Sub(m.epoch).Milliseconds()}
}
