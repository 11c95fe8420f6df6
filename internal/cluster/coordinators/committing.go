package coordinators

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
)

// Committing returns the producer ids of the transactions that are committed, but may still lack markers. It asks all
// coordinators, because a producer id does not reveal its own.
func (tc *Transactions) Committing(ctx context.Context) (producers []int64, err error) {
	if tc.core.Topic(engine.TransactionsTopic) == nil { // the local metadata may be stale
		if err := tc.core.CatchUp(ctx); err != nil {
			return nil, err
		}
	}
	t := tc.core.Topic(engine.TransactionsTopic)
	if t == nil {
		return nil, nil
	}
	var mu sync.Mutex
	_, err = tc.core.ReachLeaders(ctx, core.Request{To: core.TransactionCoordinator, Until: core.Drained}, t.Partitions(),
		func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
			found, err := tc.committingAt(ctx, node, led)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", txn.ErrNotAvailable, err)
			}
			mu.Lock()
			defer mu.Unlock()
			producers = append(producers, found...)
			return nil, nil
		})
	return producers, err
}

// committingAt is Committing for the partitions of __transaction_state that one node leads.
func (tc *Transactions) committingAt(ctx context.Context, node base.NodeID, led []*core.Partition) ([]int64, error) {
	numbers := make([]int32, len(led))
	for i, p := range led {
		numbers[i] = p.Number
	}
	if node == tc.core.Self {
		return tc.serveCommitting(ctx, numbers)
	}
	return rpc.Ask[[]int64](ctx, tc.core.Transport, tc.core.RaftAddr(node), rpc.KindCommitting, numbers)
}

func (tc *Transactions) serveCommitting(ctx context.Context, numbers []int32) ([]int64, error) {
	producers, errs := make([][]int64, len(numbers)), make([]error, len(numbers))
	fanout.Each(len(numbers), func(i int) { producers[i], errs[i] = tc.committingIn(ctx, numbers[i]) })
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return nil, &multiraft.CallError{Code: rpc.CodeRetry, Message: errs[i].Error()}
	}
	return slices.Concat(producers...), nil
}

// committingIn is Committing for a partition that this node leads.
func (tc *Transactions) committingIn(ctx context.Context, number int32) ([]int64, error) {
	p := tc.core.Partition(base.TopicPartition{Topic: engine.TransactionsTopic, Partition: number})
	if p == nil {
		return nil, txn.ErrNotCoordinator
	}
	// Most partitions have never been used, and the coordinator would load those again for every call.
	if stored := p.Here(); stored != nil && stored.HighWatermark() == 0 {
		if err := tc.core.Barrier(ctx, p.Shard); err != nil || stored.HighWatermark() == 0 {
			return nil, err
		}
	}
	coord, err := tc.core.Host.Transactions(ctx, true)
	if err != nil {
		return nil, err
	}
	return coord.Committing(ctx, number)
}
