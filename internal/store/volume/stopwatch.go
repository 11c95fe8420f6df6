package volume

import (
	"sync"
	"time"
)

// stopwatch adds up the time between calls of resume and pause, which must alternate. The zero value is paused.
type stopwatch struct {
	mu      sync.Mutex
	total   time.Duration
	resumed time.Time // zero while paused
}

func (w *stopwatch) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.resumed = time.Now()
}

func (w *stopwatch) pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total, w.resumed = w.total+time.Since(w.resumed), time.Time{}
}

func (w *stopwatch) elapsed() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.resumed.IsZero() {
		return w.total
	}
	return w.total + time.Since(w.resumed)
}
