package txn

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// If markers cannot share a commit with the records, each decided transaction gets a goroutine that
// retries writing them until it succeeds or the partition is unloaded.

const (
	// markerWritersMax limits how many transactions per partition have their markers written
	// concurrently.
	markerWritersMax = 64
	// markerBackoffMin is the initial backoff after a failed marker write. It doubles up to
	// markerBackoffMax.
	markerBackoffMin = 100 * time.Millisecond
	markerBackoffMax = 10 * time.Second
)

// markerWriters tracks the goroutines that write a partition's markers.
type markerWriters struct {
	wg   sync.WaitGroup
	wake chan struct{} // signaled when written grows; never closed
	busy map[string]struct{}

	mu      sync.Mutex
	written []string // transactional ids whose markers have been written
}

// writeMarkers starts a marker writer for each decided transaction that lacks one.
func (b *partitionState) writeMarkers() {
	w := &b.markers
	if len(b.preparing) == len(w.busy) {
		return
	}
	if w.busy == nil {
		w.busy = make(map[string]struct{})
	}
	for _, id := range slices.Sorted(maps.Keys(b.preparing)) {
		if _, busy := w.busy[id]; busy || len(w.busy) >= markerWritersMax {
			continue
		}
		w.busy[id] = struct{}{}
		t := b.preparing[id]
		m, settled := b.markersOf(&t.value), t.settled
		w.wg.Go(func() {
			if b.writeUntilDone(id, m) {
				w.mu.Lock()
				w.written = append(w.written, id)
				w.mu.Unlock()
				// Closing settled lets End return, and the client then begins its next transaction. written must be
				// updated first, or that request would find this transaction incomplete, and get ErrConcurrent.
				close(settled)
				base.Signal(w.wake)
			}
		})
	}
}

// markersOf returns the markers of a decided transaction.
func (b *partitionState) markersOf(v *value) Markers {
	return Markers{Producer: v.producer, CoordinatorEpoch: b.log.Epoch(), Commit: v.state.committing(), TV2: v.version >= 2,
		Partitions: v.partitions}
}

// writeUntilDone retries writing the markers. It reports false if the partition stops first.
func (b *partitionState) writeUntilDone(id string, m Markers) bool {
	for pause := markerBackoffMin; ; pause = base.NextDelay(pause, markerBackoffMin, markerBackoffMax) {
		err := b.log.WriteMarkers(b.ctx, m)
		if err == nil {
			return true
		}
		if b.ctx.Err() != nil {
			return false
		}
		b.c.opts.Logger.Warn("writing transaction markers failed; retrying", "id", id,
			"partitions", len(m.Partitions), "pause", pause, "err", err)
		if base.Sleep(b.ctx, b.c.opts.Clock, pause) != nil {
			return false
		}
	}
}

// completeWritten completes the transactions whose markers have been written.
func (cy *cycle) completeWritten() {
	w := &cy.markers
	w.mu.Lock()
	written := w.written
	w.written = nil
	w.mu.Unlock()
	for _, id := range written {
		delete(w.busy, id)
		v := cy.preparing[id].value // only this function ends the Prepare states
		v.complete()
		v.updated = cy.nowMs()
		cy.write(id, &v)
	}
}
