package remote

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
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
		c := replicationtest.NewCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Logger, cfg.Remote, cfg.RetentionCheckInterval = nil, remote, time.Second
			seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = 2<<10, 16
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

// loseLog deletes the log from its newest object back to the end of the first epoch, or all of it.
func loseLog(t *testing.T, b *leattest.Bucket, all bool) {
	for _, name := range names(t, b, "log/") {
		if all || !strings.HasPrefix(name, "log/9999999998/") {
			damage(t, b, name, true)
		}
	}
}

func TestSnapshotOutlivesItsLog(t *testing.T) {
	for name, all := range map[string]bool{"whole log": true, "newest objects": false} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, stale, next := keeper(t, b), keeper(t, b), keeper(t, b)
				m.start().write(1, 100)
				m.stop()
				stale.disk.Restore(m.disk.Save())
				end := m.start().write(5, 100)
				m.stop()
				m.start()
				fill(t, m.Log, "other", 20, 100) // during the snapshot
				m.stop()
				manifests := names(t, b, "snapshots/")
				loseLog(t, b, all)

				require.ErrorContains(t, stale.open(), "writes that this directory lacks")
				err := next.open()
				require.ErrorContains(t, err, "last good time")
				at, err := time.Parse(time.RFC3339Nano, lastGoodTime.FindStringSubmatch(err.Error())[1])
				require.NoError(t, err)
				require.NoError(t, next.restore(at))
				next.remote.TakeOver = true
				require.Equal(t, end, next.start().end("s"))
				moments{}.write(next, 3)
				require.Equal(t, end+3, restoredEnd(t, b, time.Time{}))
				require.Subset(t, names(t, b, "snapshots/"), manifests)
			})
		})
	}
}

func TestNewBucketDoesNotGuessALostRetention(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, next, at := keeper(t, b), keeper(t, b), time.Now()
		m.remote.Retention = 30 * fixture.Day
		m.start().stop()
		loseLog(t, b, true)
		require.NoError(t, next.restore(at))
		next.remote.Bucket, next.remote.TakeOver = leattest.NewBucket(), true
		require.Contains(t, alerts(next.start().Log), "stores no retention")
	})
}

// A tool that copies a running writer's bucket lists the manifests last.
func TestManifestWithoutFilesIsNoLostLog(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		end := m.start().write(1, 100)
		m.stop()
		m.start().write(1, 100)
		m.stop()
		loseLog(t, b, false)
		for _, name := range names(t, b, "files/0000000002/") {
			damage(t, b, name, true)
		}
		require.Equal(t, end, keeper(t, b).start().end("s"))
	})
}

func TestWriterContinuesALogThatHasLostItsEnd(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, ends := keeper(t, b).start(), moments{}
		ends.write(m, 1)
		kept, second := len(names(t, b, "log/")), time.Now().Add(time.Minute)
		ends.write(m, 4)
		m.write(1, 100)
		m.stop()
		var repairs []func()
		log := names(t, b, "log/")
		for _, name := range log[:len(log)-kept] {
			repairs = append(repairs, damage(t, b, name, true))
		}
		ends.write(m.start(), 3)
		require.ErrorContains(t, keeper(t, b).restore(second), "last good time")
		for _, repair := range repairs {
			repair()
		}
		ends.check(t, b)
	})
}
