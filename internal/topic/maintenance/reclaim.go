package maintenance

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// Reclaim frees the local disk space of deleted records.
func (m *Manager) Reclaim(ctx context.Context) error {
	m.o.Engine.ReleaseSpace(ctx, 1)
	return workError(ctx, m.o.Store.Reclaim(ctx))
}

// deferredBytesMin is how much reclaimable space a shard's Raft log must be holding back before the
// log is compacted to release it.
const deferredBytesMin = 16 << 20

// ReclaimDue frees disk space at the end of a maintenance pass.
func (m *Manager) ReclaimDue(ctx context.Context) {
	m.o.Engine.ReleaseSpace(ctx, deferredBytesMin)
	failed := m.o.Store.ReclaimDue(ctx)
	m.reportReclaim(ctx, failed)
	if !m.sweeping.CompareAndSwap(false, true) {
		return
	}
	m.o.Calls.Go(func() { // too slow in a large store for the pass to wait
		defer m.sweeping.Store(false)
		err := m.o.Store.Sweep(m.o.Calls.Context())
		m.reportReclaim(m.o.Calls.Context(), err)
		m.Report(Reclamation, failed == nil && err == nil)
	})
}

func (m *Manager) reportReclaim(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && m.o.Store.Failure() == nil {
		m.o.Logger.Warn("reclaiming space failed", "err", err)
	}
}

// reclaimAfterCompaction calls ReclaimDue, or leaves that to a call in progress.
func (m *Manager) reclaimAfterCompaction(ctx context.Context) {
	requests := &m.reclaims
	if requests.Add(1) > 1 {
		return
	}
	for n := int64(1); n > 0; n = requests.Add(-n) {
		m.ReclaimDue(ctx)
	}
}

const (
	// reclaimPause precedes each pass of reclaimPromptly. It is real time, as the disk does not follow
	// the Log's clock.
	reclaimPause = 250 * time.Millisecond
	// reclaimPasses is how many passes follow a deletion. Space comes back in steps: a Raft log is
	// compacted in the background, and a reader may still use the deleted data.
	reclaimPasses = 16
	// reclaimPauseHeld precedes the extra passes that run while a lagging replica still needs a
	// Raft log.
	reclaimPauseHeld = 2 * time.Second
	// reclaimPauseFactor lengthens the pause after a slow pass, as a multiple of its duration.
	reclaimPauseFactor = 2
)

// reclaimPromptly frees the space of deleted topics, and of everything that is deleted while the disk is
// full, without waiting for the next retention check.
func (m *Manager) reclaimPromptly() {
	m.o.Labels.Set(goroutine.Retention)
	var (
		passes int
		pause  = reclaimPause
		next   <-chan time.Time // nil while idle
		failed bool
	)
	for {
		if passes > 0 && next == nil {
			next = time.After(pause)
		}
		select {
		case <-m.o.Calls.Context().Done():
			return
		case <-m.o.Store.SpaceNews():
			passes = reclaimPasses
			continue
		case <-next:
		}
		began := time.Now()
		m.o.Engine.ReleaseSpace(m.o.Calls.Context(), m.o.Store.PromptBytes())
		err := m.o.Store.ReclaimPromptly(m.o.Calls.Context())
		if m.o.Calls.Context().Err() != nil || m.o.Store.Failure() != nil {
			return
		}
		if err != nil && !failed {
			m.o.Logger.Warn("reclaiming space failed", "err", err)
		}
		failed, next, pause = err != nil, nil, max(reclaimPause, reclaimPauseFactor*time.Since(began))
		switch full, _ := m.o.Store.DiskFull(); {
		case full != nil:
		case passes == 1 && m.o.Store.LogsHoldSpace():
			pause = max(pause, reclaimPauseHeld)
		default:
			passes--
		}
	}
}
