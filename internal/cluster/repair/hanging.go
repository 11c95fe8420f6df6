package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/producers"
)

// retryMax is the longest pause between two attempts.
const retryMax = 15 * time.Second

// An Aborter aborts the transactions that an accepted loss has left open.
//
// A salvage of a shard's only replica can lose a coordinator's record of a transaction, or a transaction's marker. Nobody
// would end that transaction, and it would hold back read_committed consumers, compaction and erasures in partitions
// on any node. The salvage therefore stores engine.HangingSetting. A node that starts with that setting aborts every open
// transaction that no coordinator has in progress, and then deletes the setting.
type Aborter struct {
	core  *core.Core
	tasks core.Tasks
	end   func(context.Context, txn.Markers) error
}

// NewAborter returns an Aborter that writes markers with end, and registers the call that it serves.
func NewAborter(c *core.Core, end func(context.Context, txn.Markers) error) *Aborter {
	a := &Aborter{core: c, end: end}
	c.Handle(rpc.KindTransactions, rpc.ToMembersOnceServing, rpc.JSONHandler(a.serve))
	return a
}

// Start starts the search if a salvage has asked for it. The Log must be able to create its coordinator.
func (a *Aborter) Start() error {
	_, wanted, err := a.core.Store.Get(engine.HangingSetting)
	if wanted {
		a.tasks.Go(a.run)
	}
	return err
}

// Wait waits for the goroutine of a, which ends once the core is canceled.
func (a *Aborter) Wait() { a.tasks.Wait() }

func (a *Aborter) run() {
	ctx := a.core.Changing
	for pause := base.NewBackoff(a.core.Clock, base.LeaderBackoffMax, retryMax); ; {
		err := a.abortAll(ctx)
		if err == nil {
			err = a.core.Store.Update(func(tx *store.Tx) error { return tx.Delete(engine.HangingSetting) })
		}
		if ctx.Err() != nil {
			return
		}
		a.core.ReportBlocked("cannot end the transactions that a salvage has left open", err)
		if err == nil || pause.Wait(ctx, nil) != nil {
			return
		}
	}
}

// abortAll looks at the partitions before and after it asks the coordinators. A coordinator has a transaction in progress from
// before its first record until after its last marker, so one that was open at both times is hanging if no coordinator has it.
func (a *Aborter) abortAll(ctx context.Context) error {
	if err := a.core.CatchUp(ctx); err != nil {
		return err
	}
	before, unasked := a.openTransactions(ctx)
	if len(before) == 0 {
		return unasked
	}
	inProgress, err := a.inProgress(ctx)
	if err != nil {
		return err
	}
	errs := []error{unasked}
	for p, open := range before {
		after, err := a.ask(ctx, p)
		errs = append(errs, err)
		for _, x := range open {
			same := slices.IndexFunc(after.Open, func(y producers.State) bool { return y.ID == x.ID && y.TransactionStart == x.TransactionStart })
			switch {
			case same < 0 || slices.Contains(inProgress[x.ID], nameOf(p)):
			case after.Open[same] != x: // the new records may belong to a transaction that has begun since the coordinators answered
				errs = append(errs, fmt.Errorf("producer %d is still writing to topic %q partition %d", x.ID, p.Topic.Name, p.Number))
			default:
				errs = append(errs, a.abort(ctx, p, x))
			}
		}
	}
	return errors.Join(errs...)
}

// openTransactions returns the open transactions of all partitions. An unavailable partition does not hold up the others.
func (a *Aborter) openTransactions(ctx context.Context) (map[*core.Partition][]producers.State, error) {
	open := make(map[*core.Partition][]producers.State)
	failed := make(map[base.ShardID]bool)
	var errs []error
	for meta := range a.core.Machine.Image().Topics() {
		t := a.core.Topic(meta.Name)
		if t == nil {
			continue // deleted meanwhile
		}
		for _, p := range t.Partitions() {
			if failed[p.Shard] {
				continue
			}
			if r, err := a.ask(ctx, p); err != nil {
				failed[p.Shard], errs = true, append(errs, err)
			} else if len(r.Open) > 0 {
				open[p] = r.Open
			}
		}
	}
	return open, errors.Join(errs...)
}

// inProgress returns the partitions in which a coordinator will end a producer's transaction. Every coordinator must answer.
func (a *Aborter) inProgress(ctx context.Context) (map[int64][]base.TopicPartition, error) {
	t := a.core.Topic(engine.TransactionsTopic)
	if t == nil {
		return nil, engine.WithTopic(engine.TransactionsTopic, engine.ErrUnknownTopic)
	}
	all := make(map[int64][]base.TopicPartition)
	for _, p := range t.Partitions() {
		r, err := a.ask(ctx, p)
		if err != nil {
			return nil, err
		}
		maps.Copy(all, r.InProgress)
	}
	return all, nil
}

func nameOf(p *core.Partition) base.TopicPartition {
	return base.TopicPartition{Topic: p.Topic.Name, Partition: p.Number}
}

func (a *Aborter) abort(ctx context.Context, p *core.Partition, x producers.State) error {
	err := a.end(ctx, txn.Markers{
		Producer: txn.Producer{ID: x.ID, Epoch: x.Epoch}, CoordinatorEpoch: max(x.CoordinatorEpoch, 0),
		Partitions: []base.TopicPartition{nameOf(p)},
	})
	if err != nil {
		return fmt.Errorf("aborting the transaction of producer %d in topic %q partition %d: %w", x.ID, p.Topic.Name, p.Number, err)
	}
	a.core.Logger.Warn("aborted a transaction that a salvage has left open", "topic", p.Topic.Name, "partition", p.Number,
		"producer", x.ID, "first_offset", x.TransactionStart)
	return nil
}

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
		return r, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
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
