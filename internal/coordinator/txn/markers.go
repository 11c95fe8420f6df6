package txn

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Where markers cannot be in one commit with the records, each transaction whose outcome is decided
// has a goroutine that writes them, until that succeeds or the partition is given up.

const (
	// markerWritersMax is for how many transactions of a partition markers are written side by side.
	markerWritersMax = 64
	// markerPauseMin is the time before markers are written anew after a failure; that doubles up to
	// markerPauseMax.
	markerPauseMin = 100 * time.Millisecond
	markerPauseMax = 10 * time.Second
)

// markerWriters are the goroutines that write markers for a book.
type markerWriters struct {
	wg   sync.WaitGroup
	wake chan struct{} // gets a value when there is more in written; never closed
	busy map[string]struct{}

	mu      sync.Mutex
	written []string // transactional ids whose markers are there
}

// writeMarkers starts goroutines for transactions that have none.
func (b *book) writeMarkers() {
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
				close(settled) // behind that: who begins the next transaction finds this one complete
				select {
				case w.wake <- struct{}{}:
				default: // one is waiting already
				}
			}
		})
	}
}

// markersOf returns what ends a transaction whose outcome is decided.
func (b *book) markersOf(v *value) Markers {
	return Markers{Producer: v.producer, CoordinatorEpoch: b.log.Epoch(), Commit: v.state.committing(), TV2: v.version >= 2,
		Partitions: v.partitions}
}

// writeUntilDone reports false if the book was closed before.
func (b *book) writeUntilDone(id string, m Markers) bool {
	timer := b.c.opts.Clock.NewTimer(markerPauseMax)
	defer timer.Stop()
	for pause := markerPauseMin; ; pause = min(2*pause, markerPauseMax) {
		err := b.log.WriteMarkers(b.ctx, m)
		if err == nil {
			return true
		}
		if b.ctx.Err() != nil {
			return false
		}
		b.c.opts.Logger.Warn("the markers of a transaction could not be written; trying again", "id", id,
			"partitions", len(m.Partitions), "pause", pause, "err", err)
		timer.Reset(pause)
		select {
		case <-timer.C():
		case <-b.ctx.Done():
			return false
		}
	}
}

// completeWritten completes the transactions whose markers are there.
func (r *round) completeWritten() {
	w := &r.markers
	w.mu.Lock()
	written := w.written
	w.written = nil
	w.mu.Unlock()
	for _, id := range written {
		delete(w.busy, id)
		v := r.preparing[id].value // nothing else ends that state
		v.complete()
		v.updated = r.nowMs()
		r.write(id, &v)
	}
}
