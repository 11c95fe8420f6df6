package coordhost

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// transactionsPartitions is the partition count of __transaction_state
// (transaction.state.log.num.partitions).
const transactionsPartitions = 50

// Transactions holds a Log's transaction coordinator. It is safe for concurrent use.
type Transactions struct {
	admin       *catalog.Admin
	o           txn.Options
	coordinator lazy[txn.Coordinator]
}

// NewTransactions returns Transactions without a coordinator. It ignores o.Partitions.
func NewTransactions(admin *catalog.Admin, o txn.Options) *Transactions {
	return &Transactions{admin: admin, o: o}
}

// Local returns this node's coordinator, or nil if there are no transactions yet and create is false.
func (t *Transactions) Local(ctx context.Context, create bool) (*txn.Coordinator, error) {
	return t.coordinator.get(func() (*catalog.Topic, error) {
		return t.admin.Internal(ctx, engine.TransactionsTopic, transactionsPartitions, create)
	}, func(partitions int32) (*txn.Coordinator, error) {
		o := t.o
		o.Partitions = partitions
		return txn.New(o)
	})
}

// Resume loads the transaction state after Open, so that transactions left open can time out.
func (t *Transactions) Resume(ctx context.Context) {
	c, err := t.Local(ctx, false)
	for n := 0; c != nil && err == nil && n < len(t.admin.Catalog.Topic(engine.TransactionsTopic).Partitions()); n++ {
		if err = c.Load(ctx, int32(n)); errors.Is(err, txn.ErrNotCoordinator) {
			err = nil // another node loads this partition
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, txn.ErrClosed) {
		t.o.Logger.Error("loading transaction state failed; transactions left open will end only when their producers return", "err", err)
	}
}

// Close closes the coordinator. No calls may be in flight.
func (t *Transactions) Close() error {
	if c := t.coordinator.instance.Load(); c != nil {
		return c.Close()
	}
	return nil
}
