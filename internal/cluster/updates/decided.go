package updates

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// A transaction is committed once its coordinator has stored that decision. Its markers then arrive in one partition after
// another, so a worker can get a job while the row of the same transaction is still pending. A read that finds a pending
// write therefore asks the coordinators. If none is committing the transaction, it is undecided, aborted or complete, and
// another read barrier is enough. Otherwise the read waits for the marker first.

// decidedWaitMax bounds one call of awaitDecided. The read is then repeated at the leader.
const decidedWaitMax = time.Second

// current is Partition.Current for reads of keys in partitions of one shard, which must also see decided commits.
func (tb *Tables) current(ctx context.Context, keys storetype.KeyRange, parts ...*core.Partition) *store.Partition {
	stored := parts[0].Current(ctx)
	if stored == nil {
		return nil
	}
	found, err := tb.awaitDecided(ctx, keys, parts...)
	switch {
	case err != nil:
		return nil // the read at the leader reports a lasting error
	case found:
		return parts[0].Current(ctx)
	}
	return stored
}

// pendingWrites is a local replica in which transactions had pending writes while its last offset was newest.
type pendingWrites struct {
	stored *store.Partition
	newest base.Offset
}

// findPending returns the local replicas that have pending writes to keys.
func (tb *Tables) findPending(keys storetype.KeyRange, parts []*core.Partition) (found []pendingWrites, _ error) {
	for _, p := range parts {
		stored := p.Here()
		if stored == nil {
			continue
		}
		if _, open := stored.Unstable(); !open {
			continue
		}
		var activity store.RowActivity
		v := tb.core.Store.RowView()
		newest, err := v.Newest(stored)
		if err == nil {
			activity, err = v.Activity(stored, []storetype.KeyRange{keys}, newest)
		}
		if err := errors.Join(err, v.Close()); err != nil {
			return nil, err
		}
		if activity.Pending >= 0 {
			found = append(found, pendingWrites{stored, newest})
		}
	}
	return found, nil
}

// awaitDecided waits for the markers of the committed transactions that have pending writes to keys. It must follow a read
// barrier. If it has found any pending write, the caller needs another barrier.
func (tb *Tables) awaitDecided(ctx context.Context, keys storetype.KeyRange, parts ...*core.Partition) (found bool, _ error) {
	pending, err := tb.findPending(keys, parts)
	if len(pending) == 0 {
		return false, err
	}
	changed := make(chan struct{}, 1)
	for _, w := range pending {
		w.stored.Watch(changed)
		defer w.stored.Unwatch(changed)
	}

	// The markers of an update often arrive before the coordinators have answered, and then make the answer unnecessary.
	var asking sync.WaitGroup
	defer asking.Wait()
	limited, cancel := context.WithTimeout(ctx, tb.core.Pace().Stretch(decidedWaitMax))
	defer cancel()
	var committing []int64
	answered := make(chan error, 1)
	asking.Go(func() {
		var err error
		committing, err = tb.transactions.Committing(limited)
		answered <- err
	})
	blocks := func(w pendingWrites) bool {
		first, open := w.stored.Unstable()
		return open && first <= w.newest
	}
	for err == nil && slices.ContainsFunc(pending, blocks) {
		select {
		case <-changed:
		case <-limited.Done():
			err = limited.Err()
		case err = <-answered:
			blocks = func(w pendingWrites) bool { return slices.ContainsFunc(committing, w.isOpen) }
		}
	}
	if err != nil && !errors.Is(err, engine.ErrClosed) {
		err = &engine.LeaderError{Topic: parts[0].Topic.Name, Partition: parts[0].Number, Rule: "is waiting for the outcome of a transaction", Err: err}
	}
	return true, err
}

// isOpen reports whether a producer still has the transaction open that it had at newest.
func (w pendingWrites) isOpen(producer int64) bool {
	first, _ := w.stored.Transaction(producer)
	return first >= 0 && first <= w.newest
}
