package leat

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/directory/dirlock"
	"github.com/leatlog/leat/internal/directory/readonly"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

// claimDirectory takes the lock that c asks for. It returns nil if the store's own attempt is enough.
// With Encryption or ReadOnly, it points c to a view of the directory.
func (c *Config) claimDirectory(ctx context.Context) (*dirlock.Lock, error) {
	keys, err := c.Encryption.load(ctx)
	if err != nil {
		return nil, err
	}
	// The keys are checked before the wait for the lock, so that a deployment with a wrong key fails while its predecessor still runs.
	if _, err := db.Unseal(c.Machine.FS, c.Dir, keys); err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	if !c.WaitForLock && !c.ReadOnly && keys == nil {
		return nil, nil
	}
	lock, err := dirlock.Acquire(ctx, dirlock.Options{FS: c.Machine.FS, Dir: c.Dir, Wait: c.WaitForLock, Shared: c.ReadOnly, Logger: c.Logger})
	if err != nil {
		return nil, err
	}
	if err := c.useView(keys); err != nil {
		lock.Release(&err)
		return nil, public(err)
	}
	return lock, nil
}

// useView points c to the file system through which its locked directory is used.
func (c *Config) useView(keys cryptfs.Keys) (err error) {
	if c.ReadOnly {
		c.Machine.FS, err = db.Unseal(c.Machine.FS, c.Dir, keys)
	} else {
		c.Machine.FS, err = db.UnsealForWrite(c.Machine.FS, c.Dir, keys, c.Logger)
	}
	if err != nil {
		return fmt.Errorf("leat: %w", err)
	}
	if !c.ReadOnly {
		return nil
	}
	if c.Remote != nil {
		c.Remote = new(*c.Remote)
		c.Remote.ReadOnly = true
	}
	c.Machine.FS, c.Dir, err = readonly.View(c.Machine.FS, c.Dir, memory.Resolve(c.MemoryBudget))
	return err
}
