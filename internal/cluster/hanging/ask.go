package hanging

import (
	"context"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/producers"
	"github.com/leatlog/leat/replication"
)

type transactionsRequest struct {
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
}

type transactionsReply struct {
	// Open has the producers with an open transaction in the partition.
	Open []producers.State `json:"open,omitempty"`
	// InProgress is txn.Coordinator.InProgress, for a partition of __transaction_state.
	InProgress map[int64][]base.TopicPartition `json:"in_progress,omitempty"`
}

// ask returns what a partition's leader knows of transactions.
func (a *Aborter) ask(ctx context.Context, p *core.Partition) (r transactionsReply, err error) {
	err = p.ReachLeader(ctx, core.Request{Timeout: core.RemoteTimeout}, func(ctx context.Context, at routing.Leadership) (err error) {
		if at.Node == a.core.Self {
			r, err = a.answer(ctx, p)
			return err
		}
		r, err = rpc.Ask[transactionsReply](ctx, a.core.Transport, a.core.RaftAddr(at.Node), rpc.KindTransactions, transactionsRequest{p.Topic.ID, p.Number})
		return p.CallError(err)
	})
	if err != nil {
		return r, fmt.Errorf("listing the transactions of topic %q partition %d: %w", p.Topic.Name, p.Number, err)
	}
	return r, nil
}

func (a *Aborter) serve(ctx context.Context, req transactionsRequest) (r transactionsReply, err error) {
	err = engine.ErrUnknownPartition
	if t := a.core.TopicByID(req.Topic); t != nil && t.Partition(req.Partition) != nil {
		r, err = a.answer(ctx, t.Partition(req.Partition))
	}
	if err != nil {
		return r, &replication.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return r, nil
}

func (a *Aborter) answer(ctx context.Context, p *core.Partition) (r transactionsReply, err error) {
	if err := a.core.Host.Begin(ctx); err != nil {
		return r, err
	}
	defer a.core.Host.End()
	if err := a.core.Barrier(ctx, p.Shard); err != nil {
		return r, err
	}
	replica := p.Here()
	if replica == nil {
		return r, a.core.NotLeader(p.Shard)
	}
	if p.Topic.Name != engine.TransactionsTopic {
		all, err := replica.Producers()
		r.Open = slices.DeleteFunc(all, func(x producers.State) bool { return x.TransactionStart < 0 })
		return r, err
	}
	coord, err := a.core.Host.Transactions(ctx, false)
	if err != nil {
		return r, err
	}
	if coord == nil {
		return r, txn.ErrNotAvailable
	}
	r.InProgress, err = coord.InProgress(ctx, p.Number)
	return r, err
}
