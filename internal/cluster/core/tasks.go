package core

import (
	"sync"

	"github.com/leatlog/leat/internal/engine"
)

// Tasks counts the goroutines of a component. Unlike with a sync.WaitGroup, Go may be called at any
// time, as a call from another node does while this node closes. The zero value is ready to use.
type Tasks struct {
	mu      sync.Mutex
	running int
	idle    engine.Broadcast // fires when running becomes 0
}

// Go calls f in a new goroutine.
func (t *Tasks) Go(f func()) {
	t.mu.Lock()
	t.running++
	t.mu.Unlock()
	go func() {
		defer t.done()
		f()
	}()
}

func (t *Tasks) done() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running--
	if t.running == 0 {
		t.idle.Fire()
	}
}

// Wait blocks until no goroutine is running.
func (t *Tasks) Wait() {
	t.mu.Lock()
	running, idle := t.running, t.idle.Next()
	t.mu.Unlock()
	if running > 0 {
		<-idle
	}
}
