package leat

import (
	"context"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/directory/dirlock"
	"github.com/leatlog/leat/internal/directory/readonly"
)

// claimDirectory takes the lock that c asks for. It returns nil if the store's own attempt is enough.
// With ReadOnly, it points c to a view of the directory.
func (c *Config) claimDirectory(ctx context.Context) (*dirlock.Lock, error) {
	if !c.WaitForLock && !c.ReadOnly {
		return nil, nil
	}
	lock, err := dirlock.Acquire(ctx, dirlock.Options{FS: c.Machine.FS, Dir: c.Dir, Wait: c.WaitForLock, Shared: c.ReadOnly, Logger: c.Logger})
	if err != nil || !c.ReadOnly {
		return lock, err
	}
	c.Machine.FS, c.Dir, err = readonly.View(c.Machine.FS, c.Dir, memory.Resolve(c.MemoryBudget))
	if err != nil {
		lock.Release(&err)
		return nil, public(err)
	}
	if c.Remote != nil {
		c.Remote = new(*c.Remote)
		c.Remote.ReadOnly = true
	}
	return lock, nil
}
