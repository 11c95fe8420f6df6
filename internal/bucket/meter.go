package bucket

import (
	"context"
	"sync"
	"time"
)

// Meter records the progress of many requests, as WithTimeouts defines it. That includes a response that shows whether
// an object exists. The zero value is ready, and is safe for concurrent use.
type Meter struct {
	mu   sync.Mutex
	last time.Time
	// draining has the uploads whose last bytes may be in socket buffers, and when those should be empty.
	draining map[*watchdog]time.Time
}

type meterKey struct{}

// Attach returns a context whose requests to a Bucket of WithTimeouts report to m.
func (m *Meter) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, meterKey{}, m)
}

// Advance records progress. A nil Meter ignores it.
func (m *Meter) Advance() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = time.Now()
}

// Idle returns the time since the last progress. It is negative while an upload may be draining.
func (m *Meter) Idle() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	idle := time.Since(m.last)
	for _, t := range m.draining {
		idle = min(idle, time.Since(t))
	}
	return idle
}

// drain records that a request's progress cannot be observed for d.
func (m *Meter) drain(w *watchdog, d time.Duration) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.draining == nil {
		m.draining = make(map[*watchdog]time.Time)
	}
	if delete(m.draining, w); d > 0 {
		m.draining[w] = time.Now().Add(d)
	}
}
