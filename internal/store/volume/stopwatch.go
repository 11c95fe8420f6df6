package volume

import (
	"sync"
	"time"
)

// stopwatch adds up the time since start during which every call of pause has had its call of resume.
type stopwatch struct {
	mu      sync.Mutex
	total   time.Duration
	pauses  int
	resumed time.Time // when pauses last became 0
}

func (w *stopwatch) start() { w.resumed = time.Now() }

func (w *stopwatch) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pauses--
	if w.pauses == 0 {
		w.resumed = time.Now()
	}
}

func (w *stopwatch) pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pauses++
	if w.pauses == 1 {
		w.total += time.Since(w.resumed)
	}
}

func (w *stopwatch) elapsed() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pauses > 0 {
		return w.total
	}
	return w.total + time.Since(w.resumed)
}
