package leat

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/operations"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/index"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/erasure"
	"github.com/leatlog/leat/internal/topic/maintenance"
	"github.com/leatlog/leat/internal/topic/policy"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/update"
)

// instance is the state of a Log. The files instance_*.go create and connect its parts.
type instance struct {
	log *Log // the program's handle

	*localParts            // nil if dialed
	connection  connection // nil unless dialed

	cfg          Config
	memory       memory.Budget
	backend      engine.Backend
	operator     operations.Operator
	clock        *clockguard.Guard // the time for deletions
	calls        *calls.Gate
	catalog      *catalog.Catalog
	admin        *catalog.Admin
	declarations policy.Declarations // of OpenTopic and OpenTable
	metrics      logMetrics
	labels       goroutine.Labels
	callouts     goroutine.Callouts
	buffers      bufpool.Pool // for the batches of all producers
	groups       *coordhost.Groups
	updates      *update.Runner
	tables       *table.Set
	indexes      *index.Set
	deadLetters  *deadletter.Mover
	workers      *worker.Set
	opened       atomic.Bool // the engine has loaded the existing topics

	producerIDs *produce.IDs
	producer    atomic.Pointer[Producer] // see sharedProducer

	leave    base.WaitOnce // runs leaveCluster, before closing
	leaveErr error
	closed   chan struct{} // closed when Close has finished and closeErr is set
	closeErr error

	mu       sync.Mutex
	leaving  bool // Close has begun
	closing  bool
	children map[child]struct{}
}

// localParts are the parts of a Log that need the directory.
type localParts struct {
	store           *store.Store
	engine          engine.Engine    // standalone or cluster; also the backend
	operations      operations.Local // the operator
	accessCache     *access.Book     // credentials, ACLs and quotas of Kafka clients
	policy          *policy.Keeper
	maintenance     *maintenance.Manager
	erasure         *erasure.Service
	remote          *remote.Service
	transactions    *coordhost.Transactions
	shares          *share.Manager
	queueAdmin      *queueadmin.Admin
	queueMaintainer *queueadmin.Maintainer
	schedules       *schedule.Service

	compactionRateChosen bool // cfg.CompactionBytesPerSecond is not a default

	authentication         clientauth.Declarations // for ServeKafka
	inheritsAuthentication plug.Inherits

	started    atomic.Bool // set by start, or by an earlier stop for a damaged file
	failed     sync.Once
	failedHook sync.WaitGroup // running StorageFailed and DataDamaged hooks
	damages    damageReporter
}

// child is a producer, consumer or group member, closed with its Log.
type child interface{ closeWithLog() error }

// begin registers a call in flight. If it returns nil, the caller must call end.
func (in *instance) begin(ctx context.Context) error { return public(in.calls.Begin(ctx)) }

func (in *instance) end() { in.calls.End() }

// dialed reports whether the Log is from Dial.
func (in *instance) dialed() bool { return in.localParts == nil }

// beginLocal is begin for a call that needs the directory.
func (in *instance) beginLocal(ctx context.Context) error {
	if err := in.begin(ctx); err != nil || !in.dialed() {
		return err
	}
	in.end()
	return ErrDialed
}

// adopt registers c to be closed with the Log. It fails if the Log is closing.
func (in *instance) adopt(c child) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closing {
		return ErrClosed
	}
	in.children[c] = struct{}{}
	return nil
}

func (in *instance) release(c child) {
	in.mu.Lock()
	delete(in.children, c)
	in.mu.Unlock()
}

func (in *instance) openChildren() []child {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Collect(maps.Keys(in.children))
}

// mapError translates a store error into this package's errors.
func (in *instance) mapError(err error) error { return public(engine.MapError(err)) }

// failure returns the error that has permanently stopped the store or replication, or nil.
func (in *instance) failure() error {
	return in.mapError(cmp.Or(in.store.Failure(), in.engine.Failure()))
}

// contextError returns ctx.Err(), or a *ConfigError if ctx is nil.
func contextError(ctx context.Context) error { return public(calls.ContextError(ctx)) }

// detached is detach.Detach for a context that the program has passed.
func detached[T any](ctx context.Context, op func() (T, error), discard func(T)) (none T, _ error) {
	if ctx == nil {
		return none, contextError(ctx)
	}
	return detach.Detach(ctx, op, discard)
}
