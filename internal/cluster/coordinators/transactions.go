package coordinators

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// Transactions connects the local transaction coordinator to its logs, to the partition leaders and to
// the other coordinators.
type Transactions struct {
	core   *core.Core
	health *health.Monitor
	tasks  core.Tasks

	logs    loadedLogs
	markers markerWriter
	loader  transactionLoader
}

// NewTransactions returns the node's Transactions, and registers the call that it serves.
func NewTransactions(c *core.Core, health *health.Monitor) *Transactions {
	tc := &Transactions{core: c, health: health, logs: loadedLogs{core: c}}
	tc.markers = markerWriter{core: c, transactions: tc, queue: markerQueue{core: c, tasks: &tc.tasks}}
	tc.loader = transactionLoader{core: c, logs: &tc.logs, failed: make(chan struct{}, 1)}
	c.Handle(rpc.KindCommitting, rpc.ToMembersOnceServing, rpc.JSONHandler(tc.serveCommitting))
	return tc
}

var _ engine.TransactionBackend = (*Transactions)(nil)

// Start starts loading the partitions that this node leads. The Log must be able to create its
// coordinator.
func (tc *Transactions) Start() { tc.tasks.Go(tc.loader.run) }

// Wait waits for the goroutines of tc, which end once the core is canceled.
func (tc *Transactions) Wait() { tc.tasks.Wait() }

// TransactionLog returns the log of a __transaction_state partition, which this node must lead, for
// the local coordinator.
func (tc *Transactions) TransactionLog(ctx context.Context, number int32) (txn.Log, error) {
	l, err := tc.logs.leadLog(ctx, coordinatorPartition{engine.TransactionsTopic, number}, txn.ErrNotCoordinator)
	if err != nil {
		return nil, err
	}
	return &transactionLog{*l, tc}, nil
}

// EndTransaction sends markers to the partition leaders.
func (tc *Transactions) EndTransaction(ctx context.Context, m txn.Markers) error {
	return tc.markers.endTransaction(ctx, m)
}

// transactionLog is a partition of __transaction_state.
type transactionLog struct {
	ledLog
	transactions *Transactions
}

var _ txn.Log = (*transactionLog)(nil)

// Append implements txn.Log. Appends to other partitions may become durable first.
func (o *transactionLog) Append(ctx context.Context, records []txn.KV, _ func()) error {
	err := o.append(ctx, records)
	if err != nil {
		o.transactions.loader.loadAgain(coordinatorPartition{engine.TransactionsTopic, o.part.Number})
	}
	return err
}

// Finish implements txn.Log. It is never called, because SeparateMarkers returns true.
func (o *transactionLog) Finish(context.Context, []txn.KV, []txn.Markers, func()) error {
	return errors.New("markers cannot be written atomically with coordinator records")
}

// SeparateMarkers implements txn.Log. A partition is, or may later be, in a different Raft log.
func (o *transactionLog) SeparateMarkers([]base.TopicPartition) bool { return true }

// WriteMarkers implements txn.Log.
func (o *transactionLog) WriteMarkers(ctx context.Context, m txn.Markers) error {
	return o.transactions.EndTransaction(ctx, m)
}

// Replay implements txn.Log.
func (o *transactionLog) Replay(ctx context.Context, fn func(key, value []byte) error) error {
	return o.ReplayRecords(ctx, fn)
}

// Epoch implements txn.Log. The Raft term increases with each new leader.
func (o *transactionLog) Epoch() int32 { return int32(o.at.Epoch()) }

// transactionLoader keeps the local coordinator's partitions in line with their leaderships.
type transactionLoader struct {
	core   *core.Core
	logs   *loadedLogs
	failed chan struct{} // capacity 1; a partition must be reloaded
}

// loadAgain schedules a reload of a __transaction_state partition whose coordinator failed.
// Otherwise no request might trigger one, and transactions being ended would stay open.
func (l *transactionLoader) loadAgain(b coordinatorPartition) {
	l.logs.Lock()
	delete(l.logs.by, b)
	l.logs.Unlock()
	base.Signal(l.failed)
}

// run loads the __transaction_state partitions that this node leads and unloads
// the rest, until the node closes. Loading is eager, so that open transactions time out and decided
// ones get their markers.
func (l *transactionLoader) run() {
	for {
		var changed <-chan struct{}
		for range l.core.Attempts(l.core.Ctx) {
			changed = l.core.RolesChanged() // first, so that an election during the load is not missed
			loaded := l.runOnce()
			if loaded {
				break
			}
		}
		if l.core.Ctx.Err() != nil {
			return
		}
		select {
		case <-changed:
		case <-l.failed:
		case <-l.core.Ctx.Done():
			return
		}
	}
}

// loadedAtOnce bounds the concurrent loads of __transaction_state partitions.
const loadedAtOnce = 8

// runOnce loads the partitions that this node leads, and reports whether all are loaded.
func (l *transactionLoader) runOnce() bool {
	t := l.core.Topic(engine.TransactionsTopic)
	if t == nil {
		return true // no topic, so nothing to load
	}
	ctx := l.core.Host.Context()
	if err := l.core.Host.Begin(ctx); err != nil {
		return true // the Log is closing
	}
	defer l.core.Host.End()
	coord, err := l.core.Host.Transactions(ctx, false)
	if coord == nil || err != nil {
		return false
	}
	for _, n := range l.logs.takeOutdated(engine.TransactionsTopic) {
		coord.Unload(n)
	}
	var loading sync.WaitGroup
	slots := make(chan struct{}, loadedAtOnce)
	for _, n := range l.unloaded(t) {
		slots <- struct{}{}
		loading.Go(func() {
			_ = coord.Load(ctx, n) // failures are detected below
			<-slots
		})
	}
	loading.Wait()
	return len(l.unloaded(t)) == 0
}

// unloaded returns the partitions that this node leads but has not loaded in the
// current term.
func (l *transactionLoader) unloaded(t *core.Topic) (numbers []int32) {
	l.logs.Lock()
	defer l.logs.Unlock()
	for _, p := range t.Partitions() {
		if at := p.Leader(); at.Node == l.core.Self && l.logs.by[coordinatorPartition{t.Name, p.Number}] != at {
			numbers = append(numbers, p.Number)
		}
	}
	return numbers
}

// transactionPartition returns the __transaction_state partition of a transactional id, or nil if
// the topic does not exist yet.
func (tc *Transactions) transactionPartition(id string) *core.Partition {
	t := tc.core.Topic(engine.TransactionsTopic)
	if t == nil {
		return nil
	}
	return t.Partition(eventloop.PartitionFor(id, int32(len(t.Partitions()))))
}

// TransactionCoordinatorOf implements engine.TransactionBackend.
func (tc *Transactions) TransactionCoordinatorOf(ctx context.Context, id string) (int32, error) {
	if _, err := tc.core.Host.Transactions(ctx, true); err != nil {
		return 0, errors.Join(kafkatype.ErrCoordinatorNotAvailable, err)
	}
	p := tc.transactionPartition(id)
	if p == nil {
		return 0, kafkatype.ErrCoordinatorNotAvailable
	}
	tc.health.SettleLeaders(ctx)
	at := tc.health.AwaitAdvertisedLeader(ctx, p.Shard)
	if at.Node == 0 {
		return 0, kafkatype.ErrCoordinatorNotAvailable
	}
	return int32(at.Node), nil
}

// Admit implements engine.TransactionBackend. It makes one attempt; the producer retries if the coordinator
// moves.
func (tc *Transactions) Admit(ctx context.Context, req *txn.AddRequest, here func(context.Context, *txn.AddRequest) error) error {
	p := tc.transactionPartition(req.TransactionalID)
	if p == nil { // the local metadata may be stale
		if err := tc.core.CatchUp(ctx); err != nil {
			return fmt.Errorf("%w: %w", txn.ErrNotAvailable, err)
		}
		p = tc.transactionPartition(req.TransactionalID)
	}
	if p == nil { // no transaction has ever begun, and the local coordinator has the error for that
		return here(ctx, req)
	}
	return p.TryLeader(ctx, core.TransactionCoordinator, func(ctx context.Context, at routing.Leadership) error {
		if at.Node == tc.core.Self {
			return here(ctx, req)
		}
		return tc.askRemote(ctx, at, func(ctx context.Context, node base.NodeID) error {
			return tc.core.Peers.Admit(ctx, node, AdmitRequest(req))
		})
	})
}

// transactionErrorOf converts a peer's error to the transaction coordinator's error.
func transactionErrorOf(err error) error {
	var e *peer.Error
	switch {
	case err == nil, errors.Is(err, peer.ErrInvalidRequest): // no retry or other coordinator would help
		return err
	case !errors.As(err, &e): // the peer was unreachable, or replaced as leader
		return fmt.Errorf("%w: %v", txn.ErrNotAvailable, err)
	}
	if known := errortable.Transactions.ErrorOf(kafkatype.Code(e.Code)); known != nil {
		return fmt.Errorf("%w: %w", known, err)
	}
	return &kafkatype.Error{Code: kafkatype.Code(e.Code), Text: err.Error()}
}

// AskCoordinator calls here if this node coordinates a transactional id, and there otherwise. It retries as
// core.Partition.ReachLeader does.
func (tc *Transactions) AskCoordinator(ctx context.Context, id string, until core.Lifetime, here func(context.Context, *txn.Coordinator) error, there func(context.Context, base.NodeID) error) error {
	p := tc.transactionPartition(id)
	if p == nil {
		return engine.WithTopic(engine.TransactionsTopic, engine.ErrUnknownTopic)
	}
	return p.ReachLeader(ctx, core.Request{To: core.TransactionCoordinator, Until: until}, func(ctx context.Context, at routing.Leadership) error {
		if at.Node != tc.core.Self {
			return tc.askRemote(ctx, at, there)
		}
		coord, err := tc.core.Host.Transactions(ctx, true)
		if err != nil {
			return err
		}
		return here(ctx, coord)
	})
}

// askRemote makes one attempt at the coordinator on another node.
func (tc *Transactions) askRemote(ctx context.Context, at routing.Leadership, there func(context.Context, base.NodeID) error) error {
	// Over a cut link, the connection would only time out after the transaction has.
	ctx, cancel := rpc.AttemptContext(ctx)
	defer cancel()
	err := there(ctx, at.Node)
	tc.core.NoteLeaderError(at, err) // the conversion hides an unreachable node from the caller
	return transactionErrorOf(err)
}

// AdmitRequest returns req for a remote coordinator. A local one accepts a repeated partition, but a
// request to a peer must name each once.
func AdmitRequest(req *txn.AddRequest) peer.AdmitRequest {
	partitions := slices.Compact(slices.SortedFunc(slices.Values(req.Partitions), base.TopicPartition.Compare))
	return peer.AdmitRequest{TransactionalID: req.TransactionalID, ProducerID: req.Producer.ID, Epoch: req.Producer.Epoch, Add: req.TV2, Partitions: partitions}
}
