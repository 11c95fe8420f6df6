package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
)

// allowTransactions raises the metadata version to one with transactions, to exclude nodes that
// cannot read transactional partitions.
func (c *Node) allowTransactions(ctx context.Context) error {
	return c.raiseVersion(ctx, raftmeta.MetadataV3)
}

// raiseVersion ensures that the cluster uses a metadata version. If a node is too old, it returns a
// *kafka.Error with kafka.UnsupportedVersion.
func (c *Node) raiseVersion(ctx context.Context, v raftmeta.MetadataVersion) error {
	if c.machine.Image().Settings().MetadataVersion >= v {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_ = c.AwaitFounders(short) // the error below names any missing node
	_, err := c.changeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		raise, err := raftmeta.PlanVersion(img, v)
		if err != nil {
			return nil, &kafka.Error{Code: kafka.UnsupportedVersion, Text: err.Error()}
		}
		if raise == nil {
			return nil, nil
		}
		return raise, nil
	})
	return err
}

// TransactionLog returns the log of a __transaction_state partition, which this node must lead, for
// the local coordinator.
func (c *Node) TransactionLog(ctx context.Context, number int32) (txn.Log, error) {
	l, err := c.leadLog(ctx, coordinatorPartition{engine.TransactionsTopic, number}, txn.ErrNotCoordinator)
	if err != nil {
		return nil, err
	}
	return &transactionLog{*l}, nil
}

// transactionLog is a partition of __transaction_state.
type transactionLog struct{ ledLog }

var _ txn.Log = (*transactionLog)(nil)

// Append implements txn.Log. Appends to other partitions may become durable first.
func (o *transactionLog) Append(ctx context.Context, records []txn.KV, _ func()) error {
	err := o.append(ctx, records)
	if err != nil {
		o.c.txnLoader.loadAgain(coordinatorPartition{engine.TransactionsTopic, o.part.number})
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
	return o.c.markers.endTransaction(ctx, m)
}

// Replay implements txn.Log.
func (o *transactionLog) Replay(ctx context.Context, fn func(key, value []byte) error) error {
	return o.ReplayRecords(ctx, fn)
}

// Epoch implements txn.Log. The Raft term increases with each new leader.
func (o *transactionLog) Epoch() int32 { return int32(o.at.Epoch()) }

// transactionLoader keeps the local coordinator's partitions in line with their leaderships.
type transactionLoader struct {
	c      *Node
	failed chan struct{} // capacity 1; a partition must be reloaded
}

// loadAgain schedules a reload of a __transaction_state partition whose coordinator failed.
// Otherwise no request might trigger one, and transactions being ended would stay open.
func (l *transactionLoader) loadAgain(b coordinatorPartition) {
	l.c.loaded.mu.Lock()
	delete(l.c.loaded.by, b)
	l.c.loaded.mu.Unlock()
	base.Signal(l.failed)
}

// run loads the __transaction_state partitions that this node leads and unloads
// the rest, until the node closes. Loading is eager, so that open transactions time out and decided
// ones get their markers.
func (l *transactionLoader) run() {
	pause := base.NewBackoff(l.c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	for {
		changed := l.c.leaders.Next()
		if !l.runOnce() {
			if pause.Wait(l.c.ctx, changed) != nil {
				return
			}
			continue
		}
		pause.Reset()
		select {
		case <-changed:
		case <-l.failed:
		case <-l.c.ctx.Done():
			return
		}
	}
}

// loadedAtOnce bounds the concurrent loads of __transaction_state partitions.
const loadedAtOnce = 8

// runOnce loads the partitions that this node leads, and reports whether all are loaded.
func (l *transactionLoader) runOnce() bool {
	t := l.c.topic(engine.TransactionsTopic)
	if t == nil {
		return true // no topic, so nothing to load
	}
	ctx := l.c.host.Context()
	if l.c.host.Begin(ctx) != nil {
		return true // the Log is closing
	}
	defer l.c.host.End()
	coord, err := l.c.host.Transactions(ctx, false)
	if coord == nil || err != nil {
		return false
	}
	for _, n := range l.c.takeOutdated(engine.TransactionsTopic) {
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
func (l *transactionLoader) unloaded(t *Topic) (numbers []int32) {
	l.c.loaded.mu.Lock()
	defer l.c.loaded.mu.Unlock()
	for _, p := range t.state.Load().partitions {
		if at := l.c.leaderOf(p); at.Node == l.c.self && l.c.loaded.by[coordinatorPartition{t.name, p.number}] != at {
			numbers = append(numbers, p.number)
		}
	}
	return numbers
}

// transactionPartition returns the __transaction_state partition of a transactional id, or nil if
// the topic does not exist yet.
func (c *Node) transactionPartition(id string) *Partition {
	t := c.topic(engine.TransactionsTopic)
	if t == nil {
		return nil
	}
	return t.partition(eventloop.PartitionFor(id, int32(len(t.state.Load().partitions))))
}

// TransactionCoordinatorOf implements engine.TransactionBackend.
func (c *Node) TransactionCoordinatorOf(ctx context.Context, id string) (int32, error) {
	if _, err := c.host.Transactions(ctx, true); err != nil {
		return 0, errors.Join(kafka.ErrCoordinatorNotAvailable, err)
	}
	p := c.transactionPartition(id)
	if p == nil {
		return 0, kafka.ErrCoordinatorNotAvailable
	}
	c.SettleLeaders(ctx)
	at := c.awaitAdvertisedLeader(ctx, p.shard)
	if at.Node == 0 {
		return 0, kafka.ErrCoordinatorNotAvailable
	}
	return int32(at.Node), nil
}

// Admit implements engine.TransactionBackend. It makes one attempt; the producer retries if the coordinator
// moves.
func (c *Node) Admit(ctx context.Context, req *txn.AddRequest, here func(context.Context, *txn.AddRequest) error) error {
	return c.askCoordinator(ctx, req.TransactionalID, func(ctx context.Context) error { return here(ctx, req) },
		func(ctx context.Context, node base.NodeID) error { return c.peers.Admit(ctx, node, admitRequest(req)) })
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
	for _, known := range engine.TransactionCodes {
		if int16(known.Code) == e.Code {
			return fmt.Errorf("%w: %w", known.Err, err)
		}
	}
	return &kafka.Error{Code: kafka.Code(e.Code), Text: err.Error()}
}
