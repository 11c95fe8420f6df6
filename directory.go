package leat

import (
	"context"

	"github.com/leatlog/leat/internal/dirlock"
)

// claimDirectory takes the lock that c asks for. It returns nil if the store's own attempt is enough.
func (c *Config) claimDirectory(ctx context.Context) (*dirlock.Lock, error) {
	if !c.WaitForLock {
		return nil, nil
	}
	return dirlock.Acquire(ctx, dirlock.Options{FS: c.Machine.FS, Dir: c.Dir, Wait: true, Logger: c.Logger})
}
