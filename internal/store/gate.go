package store

import (
	"sync"
	"sync/atomic"
)

// gate keeps the database open while operations are in progress, and admits no new ones once shut.
type gate struct {
	closed   atomic.Bool
	entering sync.RWMutex // held by beginRead and shut, so that every later beginRead sees closed
	inside   sync.WaitGroup
}

// usable returns ErrClosed after Close.
func (g *gate) usable() error {
	if g.closed.Load() {
		return ErrClosed
	}
	return nil
}

// beginRead keeps the database open until endRead. It succeeds after a write failure, because
// durable data stays readable.
func (g *gate) beginRead() error {
	g.entering.RLock()
	defer g.entering.RUnlock()
	if err := g.usable(); err != nil {
		return err
	}
	g.inside.Add(1)
	return nil
}

func (g *gate) endRead() { g.inside.Done() }

// shut closes the gate and reports whether it was open. It does not wait for operations in
// progress.
func (g *gate) shut() bool {
	g.entering.Lock()
	defer g.entering.Unlock()
	return !g.closed.Swap(true)
}
