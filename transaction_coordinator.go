package leat

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
)

// transactionsPartitions is the partition count of __transaction_state
// (transaction.state.log.num.partitions).
const transactionsPartitions = 50

// transactions holds a Log's transaction coordinator, which is created on first use.
type transactions struct {
	log      *Log
	instance atomic.Pointer[txn.Coordinator] // written with mu held
	mu       sync.Mutex
}

// get returns this node's coordinator, or nil if there are no transactions yet and create is false.
func (t *transactions) get(ctx context.Context, create bool) (*txn.Coordinator, error) {
	if c := t.instance.Load(); c != nil {
		return c, nil
	}
	topic, err := t.log.admin.Internal(ctx, engine.TransactionsTopic, transactionsPartitions, create)
	if topic == nil || err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.instance.Load(); c != nil {
		return c, nil
	}
	c, err := txn.New(txn.Options{
		Logs:          t.log.txnBackend.TransactionLog,
		NewProducerID: t.log.producerIDs.Next,
		MaxTimeout:    t.log.cfg.MaxTransactionTimeout,
		Clock:         t.log.cfg.Clock,
		Logger:        t.log.cfg.Logger,
		Partitions:    int32(len(topic.Partitions())), // fixed at creation, so a transactional ID never moves
	})
	if err != nil {
		return nil, err
	}
	t.instance.Store(c)
	return c, nil
}

// resume loads the transaction state after Open, so that transactions left open can time out.
func (t *transactions) resume(ctx context.Context) {
	c, err := t.get(ctx, false)
	for n := 0; c != nil && err == nil && n < t.log.topic(t.log.catalog.Topic(engine.TransactionsTopic)).NumPartitions(); n++ {
		if err = c.Load(ctx, int32(n)); errors.Is(err, txn.ErrNotCoordinator) {
			err = nil // another node loads this partition
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, txn.ErrClosed) {
		t.log.cfg.Logger.Error("loading transaction state failed; transactions left open will end only when their producers return", "err", err)
	}
}

// close closes the coordinator. No calls may be in flight.
func (t *transactions) close() error {
	if c := t.instance.Load(); c != nil {
		return c.Close()
	}
	return nil
}
