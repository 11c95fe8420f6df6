package store

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

// TestValueLogUnderLoad has replicated and standalone partitions share value log files while all
// removing, moving and copying operations run concurrently. Every crash image and checkpoint must
// contain all data known to be durable, and all garbage must be reclaimed in the end.
func TestValueLogUnderLoad(t *testing.T) {
	t.Parallel()
	disk := faultdisk.NewMem()
	var logged bytes.Buffer
	o := db.Options{Dir: "log", FS: disk, MemTableBytes: smallMemTable, TailCacheBytes: 1, ApartBytes: 1,
		Logger: slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	s, err := Open(o)
	require.NoError(t, err)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	background := func(fn func() error) { wg.Go(func() { repeatUntil(t, stop, fn) }) }

	shards := []*shardUnderLoad{{id: 16, p: 100}, {id: 17, p: 101}}
	for _, x := range shards {
		wg.Go(func() {
			if err := x.run(t, s, stop); err != nil {
				t.Error(err)
			}
		})
	}
	// One partition keeps all its data, the other almost none.
	kept, err := s.Partition(1)
	require.NoError(t, err)
	trimmed, err := s.Partition(2)
	require.NoError(t, err)
	value := func(at base.Offset) string { return fmt.Sprint(at, strings.Repeat("x", 3000)) }
	put := func(p *Partition) error {
		a := sealed(t, -1, -1, -1, 1, value(p.HighWatermark()))
		a.Partition = p
		return errors.Join(s.Append([]*storetype.Append{a}, storetype.AppendHooks{}), a.Err)
	}
	background(func() error { return put(kept) })
	background(func() error {
		for range 8 {
			if err := put(trimmed); err != nil {
				return err
			}
		}
		return trimmed.TrimTo(trimmed.HighWatermark() - 1)
	})

	known := func() (saved []base.RaftIndex, end base.Offset) {
		for _, x := range shards {
			saved = append(saved, base.RaftIndex(x.saved.Load()))
		}
		return saved, kept.HighWatermark()
	}
	whole := func(o db.Options, saved []base.RaftIndex, end base.Offset) {
		s, err := Open(o)
		require.NoError(t, err)
		for i, x := range shards {
			if saved[i] > 1 {
				x.requireSaved(t, s, saved[i])
			}
		}
		for range 2 {
			p, err := s.Partition(1)
			require.NoError(t, err)
			require.GreaterOrEqual(t, p.HighWatermark(), end)
			for i, r := range readAll(t, p, 0) {
				require.Equal(t, value(base.Offset(i)), r.value)
			}
			require.NoError(t, s.Reclaim(t.Context()))
		}
		require.NoError(t, s.Close())
	}
	for range 2 {
		background(func() error { return s.Reclaim(t.Context()) })
	}
	background(func() error {
		_, _, err := s.ShardHash(16, nil)
		return err
	})
	background(func() error {
		for i, r := range readAll(t, kept, 0) {
			if r.value != value(base.Offset(i)) {
				return fmt.Errorf("offset %d has %.20q", i, r.value)
			}
		}
		return nil
	})

	r := rand.New(rand.NewPCG(1, 1))
	for i := range testenv.Size(2, 5) {
		for until := kept.HighWatermark() + 20 + base.Offset(r.IntN(30)); kept.HighWatermark() < until && !t.Failed(); {
			wake := make(chan struct{}, 1)
			kept.Watch(wake)
			if kept.HighWatermark() < until {
				<-wake
			}
			kept.Unwatch(wake)
		}
		saved, end := known()
		copied := o
		if i%2 == 0 {
			copied.FS = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * r.IntN(3), RNG: r})
		} else {
			copied.Dir = fmt.Sprint("copy", i)
			require.NoError(t, s.Checkpoint(copied.Dir))
		}
		whole(copied, saved, end)
	}
	close(stop)
	within(t, "the load", wg.Wait)

	for _, x := range shards {
		require.NoError(t, s.RemoveReplica(x.id, 1))
		require.NoError(t, s.RemoveShard(x.id))
	}
	require.NoError(t, kept.TrimTo(kept.HighWatermark()))
	require.NoError(t, trimmed.TrimTo(trimmed.HighWatermark()))
	require.NoError(t, s.Reclaim(t.Context()))
	require.Empty(t, valueFilesOf(t, disk))
	require.Zero(t, countKeys(t, s, keys.KindValue))
	require.Zero(t, countKeys(t, s, keys.KindData))
	require.NoError(t, s.Close())
	require.Empty(t, logged.String())
}
