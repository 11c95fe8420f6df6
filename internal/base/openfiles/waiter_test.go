package openfiles

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func newTestWaiter() (*Waiter, *bytes.Buffer) {
	var log bytes.Buffer
	return NewWaiter(slog.New(slog.NewTextHandler(&log, nil))), &log
}

// A transient error is retried until it clears. The start and the end of the shortage are each
// logged once.
func TestWait(t *testing.T) {
	for _, cause := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		t.Run(cause.Error(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, log := newTestWaiter()
				w.Start(0)
				began := time.Now()
				for range 3 { // each call waits for a while
					until := time.Now().Add(20 * time.Second)
					require.NoError(t, w.Do("a-file", func() error {
						if time.Now().Before(until) {
							return &os.PathError{Op: "open", Path: "a-file", Err: cause}
						}
						return nil
					}))
				}
				require.InDelta(t, 60, time.Since(began).Seconds(), 1)
				require.Equal(t, 3, strings.Count(log.String(), "level=WARN"), "%s", log)
				require.Equal(t, 3, strings.Count(log.String(), "level=INFO"), "%s", log)
				require.Contains(t, log.String(), "a-file")
			})
		})
	}
}

func TestWaitEnds(t *testing.T) {
	lacking := func() error { return syscall.EMFILE }
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestWaiter()
		began := time.Now()
		require.ErrorIs(t, w.Do("f", lacking), syscall.EMFILE)
		require.Zero(t, time.Since(began), "Open waits for nothing")
		w.Start(0)
		require.ErrorIs(t, w.Do("f", lacking), syscall.EMFILE)
		require.InDelta(t, MaxWait.Seconds(), time.Since(began).Seconds(), 1)

		began = time.Now()
		done := make(chan error, 1)
		go func() { done <- w.Do("f", lacking) }()
		synctest.Wait()
		require.Empty(t, done)
		w.Hurry()
		w.Hurry()
		require.ErrorIs(t, <-done, syscall.EMFILE)
		require.ErrorIs(t, w.Do("f", lacking), syscall.EMFILE, "whatever comes later")
		require.Less(t, time.Since(began), hurriedWait+2*maxPause)
	})
}

// EINTR is retried without waiting or logging. Permanent errors are returned immediately.
func TestNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, log := newTestWaiter()
		began, n := time.Now(), 0
		require.NoError(t, w.Do("f", func() error {
			if n++; n < 5 {
				return syscall.EINTR
			}
			return nil
		}))
		for _, err := range []error{syscall.EIO, syscall.ENOSPC, os.ErrNotExist, io.EOF} {
			w.Start(0)
			n = 0
			require.ErrorIs(t, w.Do("f", func() error { n++; return err }), err)
			require.Equal(t, 1, n)
		}
		require.Zero(t, time.Since(began))
		require.Empty(t, log.String())
	})
}

// Spares are released one per failure, and reopened when descriptors are available again.
func TestSpares(t *testing.T) {
	w, log := newTestWaiter()
	w.Start(4)
	t.Cleanup(w.Hurry)
	require.Len(t, w.spares, 4)
	for range 2 {
		n := 0
		require.NoError(t, w.Do("f", func() error {
			if n++; n <= 3 {
				return syscall.EMFILE
			}
			if len(w.spares) != 1 {
				return errors.New("a spare for each")
			}
			return nil
		}))
		require.Len(t, w.spares, 4)
	}
	require.Equal(t, 2, strings.Count(log.String(), "level=WARN"), "%s", log)
	w.Hurry()
	require.Empty(t, w.spares)
}

func TestShares(t *testing.T) {
	for limit, want := range map[int][2]int{
		64:        {16, 32},
		256:       {64, 128},
		1024:      {256, 512},
		65_536:    {4096, 4352},
		unlimited: {4096, 4352},
	} {
		require.Equal(t, want, [2]int{tables(limit), reserved(limit)}, "%d", limit)
	}
}
