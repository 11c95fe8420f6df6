package streams

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication/replicationtest"
)

// openOn opens a Log on a simulated disk.
func openOn(t *testing.T, disk *faultdisk.Disk, dir string) *site {
	cfg := leat.Config{Dir: dir, Logger: discard}
	seam.Of(&cfg).FS = disk.FS()
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return newSite(t, l, onePartition)
}

func TestDeleteWorksOnAFullDisk(t *testing.T) {
	key := strings.Repeat("k", 100) // a million such tombstones exceed the reserve
	n := testenv.Size(50_000, 1_000_000)
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.SetCapacity(int64(testenv.Size(128<<20, 1<<30)))
		s := openOn(t, disk, "/data")
		s.appendMany(key, n, "event")
		s.append("bob", 0, "b")
		err := s.log.Update(s.ctx, func(tx *leat.Tx) error { return s.streams.DeleteTx(tx, key) })
		require.ErrorAs(t, err, new(*leat.TxTooLargeError))
		require.NoError(t, s.log.Close())

		disk.Occupy()
		s = openOn(t, disk, "/data")
		require.ErrorIs(t, fixture.OnlyError(s.streams.Append(s.ctx, "bob", 1, "c")), leat.ErrDiskFull)
		s.delete(key)
		s.requireStream(key, 0, element{int64(n) + 1, ""})
		require.Equal(t, 1, storedEvents(t, s.log))
	})
}

// beforeLongDeletion returns a cluster in which ann has n events, and a function that deletes only some of them.
func beforeLongDeletion(t *testing.T, n int) (_ *site, interrupt func()) {
	c := replicationtest.NewCluster(t, 3, quiet)
	s := newSite(t, c.Node(1), leat.TopicConfig{Partitions: 1, MaxMessageBytes: 600})
	for range n {
		s.append("ann", leat.AnyVersion, "x")
	}
	return s, func() {
		c.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
		ctx, cancel := context.WithTimeout(s.ctx, 150*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, s.streams.Delete(ctx, "ann"), context.DeadlineExceeded)
		time.Sleep(time.Second)
		require.Positive(t, storedEvents(t, s.log))
	}
}

func TestInterruptedDeletionHidesTheStreamUntilItIsRepeated(t *testing.T) {
	const n = 100
	synctest.Test(t, func(t *testing.T) {
		s, interrupt := beforeLongDeletion(t, n)
		elements := s.follow("ann", n)
		interrupt()
		s.requireStream("ann", 0, element{n + 1, ""})
		require.ErrorIs(t, fixture.OnlyError(s.streams.Append(s.ctx, "ann", n+1, "y")), leat.ErrStreamDeleting)
		s.delete("ann")
		require.Zero(t, storedEvents(t, s.log))
		require.Equal(t, []element{{n + 1, ""}}, receive(elements))
		s.append("ann", n+1, "y")
	})
}

// A cluster's checkpoint copies only the new records, unless it may have missed a tombstone.
func TestNextBackupLacksAnErasedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 1, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) { cfg.Logger = discard }}})
		c.Start(1)
		s := newSite(t, c.Node(1), onePartition)
		s.append("ann", 0, "a")
		s.append("bob", 0, "b")
		require.NoError(t, s.log.Checkpoint(s.ctx, "/backup"))
		s.delete("ann")
		require.Empty(t, s.erase())
		require.NoError(t, s.log.Checkpoint(s.ctx, "/backup"))

		restored := openOn(t, c.Disk(1), "/backup")
		require.Equal(t, 1, storedEvents(t, restored.log))
		restored.requireStream("ann", 0, element{2, ""})
	})
}

func TestEraseCompletesAnInterruptedDeletion(t *testing.T) {
	const n = 100
	synctest.Test(t, func(t *testing.T) {
		s, interrupt := beforeLongDeletion(t, n)
		s.append("bob", 0, "a")
		s.delete("bob")
		s.append("bob", 2, "b")
		interrupt()

		result, err := s.log.Erase(s.ctx, nil)
		require.NoError(t, err)
		require.Len(t, result.Postponed, 1)
		require.Equal(t, []element{{3, "b"}}, s.process())
		s.append("ann", n+1, "y")
	})
}
