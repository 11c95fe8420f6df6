package leat

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/store"
)

// maintenance schedules retention and compaction, whether they run in the background or on demand.
// Each has a background goroutine, driven by the Log's clock and stopped by its context. Scrubbing
// is implemented by Store.Scrub.
type maintenance struct {
	// retaining is a mutex whose waiters can give up when their context is done.
	retaining  chan struct{}
	compacting *compactionLanes
	ttlChanges *ttlChanges
}

func newMaintenance(cfg *Config) maintenance {
	return maintenance{retaining: make(chan struct{}, 1), compacting: newCompactionLanes(cfg.CompactionBytesPerSecond),
		ttlChanges: newTTLChanges()}
}

// startMaintenance starts the background goroutines. Their timers are running when it returns.
func (l *Log) startMaintenance() {
	l.calls.Go(l.followQueueLeaders)
	l.every(l.cfg.RetentionCheckInterval, goroutine.Retention, func(ctx context.Context) {
		l.resumeQueues(ctx) // an earlier attempt may have failed
		l.retainAll(ctx)
	})
	l.every(l.cfg.CompactionInterval, goroutine.Compaction, l.compactAll)
	l.calls.Go(l.reclaimPromptly)
	l.calls.Go(l.sweepExpired)
	if l.cfg.ScrubBytesPerSecond >= 0 {
		l.calls.Go(func() {
			l.labels.Set(goroutine.Scrub)
			l.store.Scrub(l.calls.Context(), store.ScrubOptions{BytesPerSecond: l.cfg.ScrubBytesPerSecond, Delay: l.cfg.Machine.ScrubDelay})
		})
	}
}

// every calls fn on a background goroutine, waiting d before each call, until the Log closes. A
// negative d disables it.
func (l *Log) every(d time.Duration, r goroutine.Role, fn func(ctx context.Context)) {
	if d < 0 {
		return
	}
	timer := l.cfg.Clock.NewTimer(d)
	l.calls.Go(func() {
		l.labels.Set(r)
		defer timer.Stop()
		for {
			select {
			case <-timer.C():
			case <-l.calls.Context().Done():
				return
			}
			fn(l.calls.Context())
			timer.Reset(d)
		}
	})
}

// beginWork registers a call like begin and acquires turn. The returned context is canceled with
// ctx or when the Log closes. If err is nil, the caller must call endWork.
func (l *Log) beginWork(ctx context.Context, turn chan struct{}) (work context.Context, endWork func(), err error) {
	if err := l.begin(ctx); err != nil {
		return nil, nil, err
	}
	work, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(l.calls.Context(), func() { cancel(ErrClosed) })
	select {
	case turn <- struct{}{}:
	case <-work.Done():
		stop()
		cancel(nil)
		l.end()
		return nil, nil, context.Cause(work)
	}
	return work, func() {
		<-turn
		stop()
		cancel(nil)
		l.end()
	}, nil
}

// mapWorkError is like mapError but replaces the context's error with its cause.
func (l *Log) mapWorkError(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return context.Cause(ctx)
	}
	return l.mapError(err)
}

// storedPartitions filters for partitions stored on this node. Each node compacts its own replicas.
func (l *Log) storedPartitions(partitions []*Partition) []*Partition {
	return where(partitions, l.engine.Stores)
}

// ledPartitions filters for partitions that this node leads, and so applies retention to.
func (l *Log) ledPartitions(partitions []*Partition) []*Partition {
	return where(partitions, l.engine.Leads)
}

func where(partitions []*Partition, pred func(engine.Partition) bool) (out []*Partition) {
	for _, p := range partitions {
		if pred(p.entry.At) {
			out = append(out, p)
		}
	}
	return out
}

// deferredBytesMin is how much reclaimable space a shard's Raft log must be holding back before the
// log is compacted to release it.
const deferredBytesMin = 16 << 20

// reclaim frees disk space at the end of a maintenance round.
func (l *Log) reclaim(ctx context.Context) {
	l.engine.ReleaseSpace(ctx, deferredBytesMin)
	l.reportReclaim(ctx, l.store.ReclaimDue(ctx))
	l.calls.Go(func() { l.reportReclaim(l.calls.Context(), l.store.Sweep(l.calls.Context())) }) // too slow in a large store for the round to wait
}

func (l *Log) reportReclaim(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && l.store.Failure() == nil {
		l.cfg.Logger.Warn("reclaiming space failed", "err", err)
	}
}
