// Package appendtest provides a fault-injecting appender to place between a producer and its
// engine.
package appendtest

import (
	"math/rand/v2"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Flaky randomly drops requests, responses and individual batches. It simulates a lossy network and
// a leader that is too busy for one batch but accepts the next.
type Flaky struct {
	next engine.Appender
	mu   sync.Mutex
	rng  *rand.Rand
}

var _ engine.Appender = (*Flaky)(nil)

// NewFlaky returns a Flaky that wraps next. The seed determines what it drops.
func NewFlaky(next engine.Appender, seed uint64) *Flaky {
	return &Flaky{next: next, rng: rand.New(rand.NewPCG(seed, 2))}
}

// LostError is the retriable error that Flaky returns for anything it drops.
type LostError struct{}

// Error implements error.
func (LostError) Error() string { return "lost on the way" }

// Retriable marks the error as retriable for producers.
func (LostError) Retriable() bool { return true }

// RetainsBatches implements engine.Appender.
func (a *Flaky) RetainsBatches() bool { return a.next.RetainsBatches() }

// Append implements engine.Appender.
func (a *Flaky) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	a.mu.Lock()
	k := a.rng.IntN(5)
	first := a.rng.IntN(2)
	a.mu.Unlock()
	switch k {
	case 0:
		if hooks.Enqueued != nil {
			hooks.Enqueued()
		}
		return LostError{}
	case 1:
		if err := a.next.Append(appends, hooks); err != nil {
			return err
		}
		return LostError{}
	case 2:
		var rest []*engine.Append
		for i, x := range appends {
			if i%2 == first {
				x.Err = LostError{}
			} else {
				rest = append(rest, x)
			}
		}
		return a.next.Append(rest, hooks)
	}
	return a.next.Append(appends, hooks)
}
