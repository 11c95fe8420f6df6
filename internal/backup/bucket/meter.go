package bucket

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Meter records the progress of many requests, as WithTimeouts defines it. That includes a response that shows whether
// an object exists. The zero value is ready, and is safe for concurrent use.
type Meter struct {
	mu   sync.Mutex
	last time.Time

	deletions atomic.Int64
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

// Deletions returns the number of successful deletions.
func (m *Meter) Deletions() int64 { return m.deletions.Load() }

// Idle returns the time since the last progress.
func (m *Meter) Idle() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.last)
}
