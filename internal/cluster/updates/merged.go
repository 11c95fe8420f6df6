package updates

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/onephase"
	"github.com/leatlog/leat/internal/engine"
)

// MergeDomain implements engine.MergeCommitter. Only one-phase commits are merged. A Kafka transaction would lock the rows
// of all its callers until it is aborted for one of them.
func (cm *Committer) MergeDomain(p engine.Partition) (domain uint64, ok bool) {
	return uint64(core.PartitionOf(p).Shard), cm.core.HasVersion(core.OnePhaseVersion)
}

// CommitMerged implements engine.MergeCommitter.
func (cm *Committer) CommitMerged(ctx context.Context, batches []*engine.Append, seen engine.Seen, transactions int) (engine.Remainder, error) {
	only, _ := cm.ConditionsOf(batches, seen)
	release, err := cm.extendTurn(batches)
	if err != nil {
		return nil, err
	}
	defer release()
	deadline := time.Now().Add(updateRetryTimeout)
	count := sync.OnceFunc(func() { cm.onePhaseCommits.Add(int64(transactions)) })
	// run waits for a result, and then for the local replicas.
	run := func(ctx context.Context, result func(context.Context) error) error {
		ctx, cancel := cm.untilDrained(ctx, deadline)
		defer cancel()
		if err := result(ctx); err != nil {
			return cm.orClosed(err)
		}
		count()
		cm.awaitOnePhase(ctx, batches)
		return nil
	}
	u := &onephase.Update{Batches: batches, Reads: only, Acks: seen.Acks}
	err = run(ctx, func(ctx context.Context) error { return cm.onePhase.Commit(ctx, u) })
	switch {
	case ctx.Err() == nil:
	case err == nil:
		return func(ctx context.Context) error { return run(ctx, func(context.Context) error { return nil }) }, nil
	case errors.Is(err, engine.ErrOutcomeUnknown) && u.Outcome != nil:
		return func(ctx context.Context) error { return run(ctx, u.Outcome) }, err
	}
	return nil, err
}
