package remote

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/archive"
	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestLostIdentityIsRestored(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 10, 3000)
		m.stop()
		other := newMachine(t, leattest.NewBucket(), "other").start()
		other.stop()
		damage(t, b, "identity", true)

		other.remote.Bucket, other.remote.TakeOver = b, true
		require.ErrorContains(t, other.open(), "the backup of another Log")
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		copied := leattest.NewBucket()
		_, err := archive.Copy(t.Context(), b, copied, t.TempDir(), func(int64) {})
		require.NoError(t, err)
		require.Len(t, names(t, copied, "identity"), 1)
		require.Empty(t, names(t, b, "identity"), "only its writer repairs a bucket")

		require.Equal(t, end, m.start().end("s"))
		m.stop()
		damage(t, b, "identity", true)
		require.Equal(t, end, newMachine(t, b, "successor").start().end("s"))
		require.Len(t, names(t, b, "identity"), 1)

		data, err := bucket.Get(t.Context(), copied, "identity", 0, bucket.ToEnd, nil)
		require.NoError(t, err)
		restored, err := bucket.Get(t.Context(), b, "identity", 0, bucket.ToEnd, nil)
		require.NoError(t, err)
		require.Equal(t, data, restored)
	})
}

func TestLostBucketIsReplacedOnceNoRecordNeedsIt(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 10, 3000)
		fixture.CreateTopic(t, m.Log, "deleted", allTiered)
		fill(t, m.Log, "deleted", 3, 3000)
		time.Sleep(time.Minute)
		m.stop()
		empty := leattest.NewBucket()
		m.remote.Bucket, m.remote.TakeOver = empty, true
		for _, giveUp := range []func() error{
			func() error { return m.DeleteTopic(t.Context(), "deleted") },
			func() error {
				fill(t, m.Log, "s", 1, 100)
				p, err := fixture.Topic(t, m.Log, "s").Partition(0)
				require.NoError(t, err)
				return p.DeleteRecords(t.Context(), end)
			},
		} {
			require.ErrorContains(t, m.open(), "delete the tiered records")
			m.config.Remote = nil
			m.start()
			require.NoError(t, giveUp())
			m.stop()
			m.config.Remote = &m.remote
		}
		m.remote.TakeOver = false
		require.ErrorContains(t, m.open(), "has been backed up before")
		m.remote.TakeOver = true
		require.Equal(t, m.start().write(1, 100), restoredEnd(t, empty, time.Time{}))
	})
}

func TestClusterSurvivesLostObjects(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		remote := &leat.RemoteConfig{Bucket: b}
		c := leattest.NewCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Logger, cfg.Remote, cfg.RetentionCheckInterval = nil, remote, time.Second
			cfg.Machine.ApartBytes, cfg.Machine.RaftLogEntries = 2<<10, 16
		}))
		fixture.CreateTopic(t, c.Node(1), "s", allTiered)
		fill(t, c.Node(1), "s", 60, 8000)
		require.Eventually(t, func() bool { return c.Node(1).Metrics().Remote.TieredBytes > 0 }, time.Hour, time.Second)
		restartWithout := func(prefixes ...string) {
			c.Stop(1)
			for _, prefix := range prefixes {
				for _, name := range names(t, b, prefix) {
					damage(t, b, name, true)
				}
			}
			c.Start(1)
			require.Len(t, append(names(t, b, "identity"), names(t, b, "cluster")...), 2)
		}
		restartWithout("identity")
		remote.TakeOver = true
		restartWithout("identity", "cluster")
		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "s"))
		time.Sleep(time.Minute)
		restartWithout("")
	})
}

func TestLostLogKeepsTheSnapshots(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, stale, ends := keeper(t, b), keeper(t, b), moments{}
		m.remote.Retention = 100 * time.Hour
		m.start().stop()
		stale.disk.Restore(m.disk.Save())
		m.remote.Retention = 0
		ends.write(m.start(), 6)
		m.write(1, 100)
		m.stop()
		var repairs []func()
		for _, name := range names(t, b, "log/") {
			repairs = append(repairs, damage(t, b, name, true))
		}
		require.ErrorContains(t, stale.open(), "writes that this directory lacks")
		end := fill(t, m.start().Log, "s", 1, 100)
		m.stop()
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		for _, repair := range repairs {
			repair()
		}
		info, err := leat.DescribeBackup(t.Context(), b)
		require.NoError(t, err)
		require.Equal(t, 100*time.Hour, info.Retention)
		ends[time.Now()] = end
		for at, want := range ends {
			require.Equal(t, want, restoredEnd(t, b, at))
		}
	})
}
