package queueadmin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// parallelSharesMax limits the share partitions that one call changes at a time. They share fsyncs.
	parallelSharesMax = 64
	// parallelSharesWait is how long, in real time, those partitions can delay the next ones.
	parallelSharesWait = 250 * time.Millisecond
)

// AlterShare changes a share partition. It returns the errors of the engine; see ShareError.
func AlterShare(ctx context.Context, queues engine.WorkerQueues, p *catalog.Partition, group string, c sharetype.Change) error {
	leader, err := queues.Share(p.At, group)
	if err != nil {
		return err
	}
	return leader.Alter(ctx, c)
}

// DescribeShare describes a share partition, which also loads it. For a partition without state, it returns
// ErrGroupNotFound along with a description.
func DescribeShare(ctx context.Context, queues engine.WorkerQueues, p *catalog.Partition, group string) (info sharetype.Info, err error) {
	leader, err := queues.Share(p.At, group)
	if err == nil {
		info, err = leader.Describe(ctx)
	}
	if err == nil && !info.Exists {
		err = sharetype.ErrNoState
	} else if err != nil {
		info = sharetype.Info{}
	}
	return info, ShareError(p, group, err)
}

// ShareError is p.MapError for the errors of a share partition.
func ShareError(p *catalog.Partition, group string, err error) error {
	if errors.Is(err, sharetype.ErrNoState) {
		err = fmt.Errorf("%w: queue %q was deleted", coordinator.ErrGroupNotFound, group)
	}
	return p.MapError(err)
}

// IsGone reports whether err means that a queue's state in a partition was deleted.
func IsGone(err error) bool {
	return errors.Is(err, engine.ErrTopicDeleted) || errors.Is(err, coordinator.ErrGroupNotFound)
}

// InParallel calls fn for the indexes in [0, n). A call that waits for an unavailable partition must not keep
// the others from starting.
func InParallel(n int, fn func(i int)) {
	var all sync.WaitGroup
	defer all.Wait()
	for lo := 0; lo < n; lo += parallelSharesMax {
		var chunk sync.WaitGroup
		for i := lo; i < min(n, lo+parallelSharesMax); i++ {
			chunk.Go(func() { fn(i) })
		}
		done := make(chan struct{})
		all.Go(func() {
			chunk.Wait()
			close(done)
		})
		select {
		case <-done:
		case <-time.After(parallelSharesWait):
		}
	}
}

// Begin admits a call that concerns a queue. If it returns nil, the caller must call gate.End.
func Begin(ctx context.Context, gate *calls.Gate, group string) error {
	if err := gate.Begin(ctx); err != nil {
		return err
	}
	err := catalog.ValidateGroupID(group)
	if err != nil {
		gate.End()
	}
	return err
}
