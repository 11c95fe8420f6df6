package core

import (
	"context"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// Abandoned tracks this node's commits whose callers have left before the log decided them. Later commits
// and linearizable reads of the shard wait for them, and so cannot be overtaken. The zero value is ready to use.
type Abandoned struct {
	mu  sync.RWMutex
	all []*abandonedCommit // bounded by the slots of package onephase
}

type abandonedCommit struct {
	shard base.ShardID
	ended chan struct{} // closed by the result of Add
	err   error         // set before ended is closed
}

// Add adds a commit. The caller must call end with nil once the commit has taken effect or no longer can, or
// with the reason why this node will never know.
func (a *Abandoned) Add(shard base.ShardID) (end func(error)) {
	c := &abandonedCommit{shard: shard, ended: make(chan struct{})}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = append(a.all, c)
	return func(err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		c.err = err
		if err == nil { // Wait may be using the old slice
			a.all = slices.DeleteFunc(slices.Clone(a.all), func(x *abandonedCommit) bool { return x == c })
		}
		close(c.ended)
	}
}

// Wait waits for the commits of a shard that were added before the call. It returns the error with which one
// has ended, or context.Cause(ctx).
func (a *Abandoned) Wait(ctx context.Context, shard base.ShardID) error {
	a.mu.RLock()
	all := a.all
	a.mu.RUnlock()
	for _, c := range all {
		if c.shard != shard {
			continue
		}
		select {
		case <-c.ended:
			if c.err != nil {
				return c.err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
