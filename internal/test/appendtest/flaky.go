// Package appendtest has an appender between a producer and its engine that fails in tests.
package appendtest

import (
	"math/rand/v2"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// Flaky loses some requests, or single batches of them, and of others the answer, like a
// network, and a leader that is busy when one batch comes and not when the next does.
type Flaky struct {
	next engine.Appender
	mu   sync.Mutex
	rng  *rand.Rand
}

var _ engine.Appender = (*Flaky)(nil)

// NewFlaky returns one before next. What it loses comes from seed.
func NewFlaky(next engine.Appender, seed uint64) *Flaky {
	return &Flaky{next: next, rng: rand.New(rand.NewPCG(seed, 2))}
}

// LostError is what Flaky says of what it loses. It may be tried again.
type LostError struct{}

// Error implements error.
func (LostError) Error() string { return "lost on the way" }

// Retriable tells producers to try again.
func (LostError) Retriable() bool { return true }

// KeepsBatches implements engine.Appender.
func (a *Flaky) KeepsBatches() bool { return a.next.KeepsBatches() }

// Append implements engine.Appender.
func (a *Flaky) Append(appends []*engine.Append, hooks store.AppendHooks) error {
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
