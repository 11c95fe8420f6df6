package core

import (
	"context"
	"iter"

	"github.com/leatlog/leat/internal/base"
)

// Attempt is one iteration of Core.Attempts.
type Attempt struct {
	pause *base.Backoff
	now   bool
}

// First reports whether no backoff has preceded this attempt.
func (a *Attempt) First() bool { return a.pause.First() }

// SkipBackoff makes the next attempt follow this one immediately, even if the context has ended.
func (a *Attempt) SkipBackoff() { a.now = true }

// Attempts paces work that can fail until a shard has a leader. Requests to a partition's leader use ReachLeader
// instead. The loop's body makes one attempt, and returns or breaks once it has a final result. Between attempts there
// is an exponential backoff, which any leader change since the start of the last attempt cuts short.
//
// There is always a first attempt. The loop ends by itself only if ctx ends during a backoff; the
// caller then reports context.Cause(ctx) with its last error.
func (c *Core) Attempts(ctx context.Context) iter.Seq[*Attempt] {
	return func(yield func(*Attempt) bool) {
		a := Attempt{pause: base.NewBackoff(c.Clock, base.LeaderBackoffMin, base.LeaderBackoffMax)}
		for {
			changed := c.Leaders.Next() // before the attempt looks up its leader
			a.now = false
			if !yield(&a) {
				return
			}
			if a.now {
				continue
			}
			if err := a.pause.Wait(ctx, changed); err != nil {
				return
			}
		}
	}
}
