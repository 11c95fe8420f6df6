package store

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// hangOnce makes the first matching operation wait for its result.
func hangOnce(f *faults, matches func(errorfs.Op) bool) (result chan<- error) {
	var hang sync.Once
	results := make(chan error, 1)
	f.set(func(op errorfs.Op) (err error) {
		if matches(op) {
			hang.Do(func() { err = <-results })
		}
		return err
	})
	return results
}

// While an fsync hangs, appends return up to the limit. Nothing is readable until that fsync has succeeded.
func TestEarlyAppendsDuringHungFsync(t *testing.T) {
	for _, result := range []error{nil, syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			var f faults
			disk := faultdisk.NewMem()
			s, p := openPartition(t, db.Options{FS: f.wrap(disk), TailCacheBytes: 1})
			defer func() { require.ErrorIs(t, s.Close(), result) }()
			release := hangOnce(&f, func(op errorfs.Op) bool { return isWAL(op) && isSync(op) })

			// Pebble waits for the fsync when it begins a new memtable, so the test must not fill the first one.
			const room = 100
			s.committer.queue.unsyncedBytes = maxUnsyncedBytes - room*minUnsyncedBytes
			var want []string
			var freed atomic.Int32
			appendNext := func() (storetype.Syncer, error) {
				want = append(want, fmt.Sprint(len(want)))
				a := sealed(t, 7, 0, int32(len(want)-1), 1, want[len(want)-1])
				a.Partition, a.Memory = p, storetype.NewMemory(func() { freed.Add(1) })
				err := s.Append([]*storetype.Append{a}, storetype.AppendHooks{Early: true})
				a.Memory.Release()
				defer func() { *a = storetype.Append{} }() // the caller owns it again
				return a.Unsynced, errors.Join(err, a.Err)
			}
			for range room {
				unsynced, err := appendNext()
				require.NoError(t, err)
				require.NotNil(t, unsynced)
			}
			waiting := make(chan error, 2)
			go func() { waiting <- s.AwaitDurable(context.Background()) }()
			synctest.Wait()
			go func() {
				_, err := appendNext()
				waiting <- err
			}()
			synctest.Wait()
			require.Empty(t, waiting, "AwaitDurable and the append beyond the limit wait")
			require.Zero(t, p.HighWatermark())
			require.Zero(t, freed.Load(), "the batches are yet to be published")

			release <- result
			require.ErrorIs(t, <-waiting, result)
			require.ErrorIs(t, <-waiting, result)
			synctest.Wait()
			require.Equal(t, maxUnsyncedBytes-room*minUnsyncedBytes, s.committer.queue.unsyncedBytes)
			require.GreaterOrEqual(t, freed.Load(), int32(room))
			if result != nil {
				require.Zero(t, p.HighWatermark())
				return
			}
			require.Equal(t, want, values(t, p, 0))
			crashed, again := openPartition(t, db.Options{FS: disk.CrashClone(vfs.CrashCloneCfg{})})
			require.Equal(t, want, values(t, again, 0))
			require.NoError(t, errors.Join(again.valid(), crashed.Close()))
		})
	}
}

// Early callers and others share commits, in both roles. Each of the others must find its record readable.
func TestEarlyAppendsShareCommits(t *testing.T) {
	const writers, each = 8, 50
	s, p := openPartition(t, db.Options{FS: faultdisk.NewMem(), ApartBytes: 1 << 10})
	var calls sync.WaitGroup
	for w := range writers {
		calls.Go(func() {
			for i := range each {
				a := sealed(t, int64(w), 0, int32(i), 1, overlapValue(i, i%7 == 0))
				a.Partition = p
				early := (w+i)%2 == 0
				if err := errors.Join(s.Append([]*storetype.Append{a}, storetype.AppendHooks{Early: early}), a.Err); err != nil {
					t.Error(err)
				} else if !early && p.HighWatermark() <= a.BaseOffset {
					t.Errorf("offset %d is acknowledged, but not readable", a.BaseOffset)
				}
			}
		})
	}
	calls.Wait()
	require.NoError(t, s.AwaitDurable(t.Context()))
	require.Len(t, values(t, p, 0), writers*each)
	require.NoError(t, s.Close())
	require.Zero(t, s.committer.queue.unsyncedBytes)
}
