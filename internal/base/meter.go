package base

import (
	"sync"
	"time"
)

// Meter measures in real time how long operations take, including those that never end. It is safe for
// concurrent use, and the zero value is ready.
type Meter struct {
	mu             sync.Mutex
	running, ended int
	total          time.Duration // of the ended operations
	progress       time.Time     // when an operation last ended, or began while none was running
}

// Begin starts an operation. The caller must pass the result to End.
func (m *Meter) Begin() time.Time {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running++
	if m.running == 1 {
		m.progress = now
	}
	return now
}

// End ends an operation.
func (m *Meter) End(began time.Time) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running, m.ended, m.total, m.progress = m.running-1, m.ended+1, m.total+now.Sub(began), now
}

// Stalled returns how long operations have been running without one ending.
func (m *Meter) Stalled() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running == 0 {
		return 0
	}
	return time.Since(m.progress)
}

// Take returns the mean duration of the operations that have ended since its last call, or Stalled if that is
// longer. ok is false if there was no operation.
func (m *Meter) Take() (d time.Duration, ok bool) {
	stalled := m.Stalled()
	m.mu.Lock()
	defer m.mu.Unlock()
	d, ok = max(stalled, m.total/time.Duration(max(m.ended, 1))), m.running+m.ended > 0
	m.ended, m.total = 0, 0
	return d, ok
}
