package lifecycle

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// openWaiting starts an Open with WaitForLock, which must succeed.
func openWaiting(t *testing.T, cfg leat.Config, opened chan<- *leat.Log) {
	cfg.WaitForLock = true
	go func() {
		l, err := leat.Open(t.Context(), cfg)
		assert.NoError(t, err)
		opened <- l
	}()
}

func TestWaitersTakeOverOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := leat.Config{Dir: t.TempDir(), AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir())}}
		opened := make(chan *leat.Log, 3)
		for range 3 {
			openWaiting(t, cfg, opened)
		}
		l := <-opened
		for _, value := range []string{"a", "b"} {
			time.Sleep(time.Second)
			require.Empty(t, opened)
			fixture.Produce(t, l, "t", 0, value)
			require.NoError(t, l.WaitBackup(t.Context()), "a waiter must not fence the owner")
			require.NoError(t, l.Close())
			closed := time.Now()
			l = <-opened
			require.Less(t, time.Since(closed), 50*time.Millisecond)
		}
		require.NoError(t, l.Close())

		cfg.Dir, cfg.WaitForLock = t.TempDir(), true // restores with the lock held
		require.Equal(t, []string{"a", "b"}, fixture.CommittedValues(t, fixture.Open(t, cfg), "t"))
	})
}

func TestWaitForLockEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged fixture.LogBuffer
		cfg := leat.Config{Dir: t.TempDir(), WaitForLock: true}
		fixture.Open(t, cfg)
		cfg.Health, cfg.Logger = new(leat.Health), slog.New(slog.NewTextHandler(&logged, nil))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(61*time.Second, func() {
			assert.NoError(t, cfg.Health.Live())
			assert.ErrorIs(t, cfg.Health.Ready(ctx), leat.ErrNotReady)
			cancel()
		})
		_, err := leat.Open(ctx, cfg)
		require.ErrorIs(t, err, leat.ErrLocked)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, 1, logged.Count("still waiting"))
	})
}

func TestFailedOpenReleasesAwaitedLock(t *testing.T) {
	dir := t.TempDir()
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir, WaitForLock: true, Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(dir)}})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	fixture.Open(t, leat.Config{Dir: dir})
}
