package standalone

import (
	"context"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
)

// readBarrierMax bounds how long ReadBarrier waits for a hung fsync.
const readBarrierMax = 5 * time.Second

// earlyAcks tracks the Kafka batches that are acknowledged, but not yet durable and readable (acks=1).
type earlyAcks struct {
	mu sync.Mutex
	// last has a channel for each partition's latest such append, which closes it on return. Appends
	// are acknowledged and published in the same order.
	last map[*store.Partition]chan struct{}
}

// append is Store.Append for batches that hooks.Applied acknowledges.
func (e *earlyAcks) append(s *store.Store, list []*store.Append, hooks store.AppendHooks) error {
	done, acknowledge := make(chan struct{}), hooks.Applied
	defer close(done)
	hooks.Applied = func() {
		e.mu.Lock()
		if e.last == nil {
			e.last = make(map[*store.Partition]chan struct{})
		}
		for _, a := range list {
			e.last[a.Partition] = done
		}
		e.mu.Unlock()
		acknowledge()
	}
	err := s.Append(list, hooks)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, a := range list {
		if e.last[a.Partition] == done {
			delete(e.last, a.Partition)
		}
	}
	return err
}

// pending returns the channels of the replicas that have such batches, by index.
func (e *earlyAcks) pending(replicas []kafka.Replica) map[int]chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	found := make(map[int]chan struct{})
	for i, r := range replicas {
		if done := e.last[r.(engine.Replica).Partition]; done != nil {
			found[i] = done
		}
	}
	return found
}

// ReadBarrier waits until the high watermarks have passed the batches acknowledged to Kafka clients.
func (e *Engine) ReadBarrier(ctx context.Context, replicas []kafka.Replica) []error {
	pending := e.early.pending(replicas)
	if len(pending) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readBarrierMax)
	defer cancel()
	errs := make([]error, len(replicas))
	for i, done := range pending {
		select {
		case <-done:
		case <-ctx.Done():
			errs[i] = ctx.Err()
		}
	}
	return errs
}
