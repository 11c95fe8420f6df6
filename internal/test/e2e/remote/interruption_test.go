package remote

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestBackupEndsOnlyExplicitly(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		require.NoError(t, m.Checkpoint(t.Context(), "checkpoint"))
		m.stop()
		run := func(remote *leat.RemoteConfig, end bool, alert string) {
			t.Helper()
			var called atomic.Bool
			m.config.Remote, m.config.EndBackup = remote, end
			m.config.Hooks.BackupFailed = func(error, time.Duration) { called.Store(true) }
			fill(t, m.start().Log, "s", 1, 100)
			require.Equal(t, alert != "", m.Metrics().Remote.BackupInterrupted)
			require.Equal(t, alert != "", len(m.Alerts()) > 0)
			require.Regexp(t, alert, m.Alerts())
			m.stop()
			require.Equal(t, alert != "", called.Load())
		}
		run(nil, false, "no longer backed up, because no bucket")
		run(&leat.RemoteConfig{Bucket: b, ReadOnly: true}, false, "read-only")
		run(nil, true, "")
		run(nil, false, "")
		run(&m.remote, false, "")
		require.EqualValues(t, 6, restoredEnd(t, b, time.Time{}))
		run(nil, false, "no longer backed up")
		m.config.Dir = "checkpoint"
		run(nil, false, "")

		m.config.Remote, m.config.EndBackup = &m.remote, true
		require.ErrorAs(t, m.open(), new(*leat.ConfigError))
	})
}

func TestVerificationIsInTheMetrics(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		verified := m.Metrics().Remote.Verified
		require.NotZero(t, verified)
		repair := damage(t, b, names(t, b, "segments/")[0], true)
		time.Sleep(70 * time.Minute)
		require.Equal(t, verified, m.Metrics().Remote.Verified)
		require.NotZero(t, m.Metrics().Remote.VerifyErrors)
		require.Regexp(t, "segments/", m.Alerts())
		repair()
		time.Sleep(70 * time.Minute)
		require.Greater(t, m.Metrics().Remote.Verified, verified)
	})
}

func TestNodeReportsAnUnusableBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		b.SetFault(failWith(bucket.ErrNoBucket))
		l := tieredCluster(t, b).Node(1)
		require.Regexp(t, "bucket does not exist", l.Alerts())
		b.SetFault(nil)
		time.Sleep(35 * time.Second)
		require.Empty(t, l.Alerts())
	})
}

// cluster starts the machine's directory as a cluster of one node.
func (m *machine) cluster(opts ...leattest.Option) *replicationtest.Cluster {
	return replicationtest.NewCluster(m.t, 1, append(opts, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
		cfg.Logger, cfg.Dir, cfg.Remote, cfg.RetentionCheckInterval = nil, m.config.Dir, &m.remote, time.Second
		seam.Of(cfg).FS, cfg.Encryption = m.disk.FS(), m.config.Encryption
	}))...)
}

func TestConvertedLogAlertsUntilAClusterBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		l := m.cluster().Node(1)
		require.Regexp(t, "no longer backed up, because a cluster", l.Alerts())
		_, err := kadm.NewClient(kafkaClient(t, l)).AlterBrokerConfigs(t.Context(),
			[]kadm.AlterConfig{{Name: properties.LastBackup, Value: new(`{"time":"2000-01-01T00:01:00Z"}`)}})
		require.NoError(t, err)
		require.Empty(t, l.Alerts())
	})
}

func TestClusterDeletesOnlySegmentsThatItOwns(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		clock := leattest.NewClock(time.Now())
		c := m.cluster(leattest.WithClock(clock))
		remaining := func() []string {
			for range 3 {
				clock.Advance(time.Hour)
				time.Sleep(2 * time.Second)
			}
			return names(t, b, "segments/")
		}
		c.Stop(1)
		require.NoError(t, m.disk.FS().Rename(dataDir, "copy"))
		m.config.Dir = "copy"
		c.Start(1)
		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "s"))
		require.NotEmpty(t, remaining())
		require.Regexp(t, "copied or moved", c.Node(1).Alerts())

		m.remote.TakeOver = true
		c.Restart(1)
		repair := damage(t, b, "cluster", true)
		successor := newMachine(t, b, "successor").start()
		require.NotEmpty(t, remaining())
		require.Regexp(t, `"successor" may have taken`, c.Node(1).Alerts())
		successor.stop()
		require.NotEmpty(t, remaining())

		repair()
		require.Empty(t, remaining())
	})
}

func TestFencedWriterKeepsItsRecords(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := newMachine(t, b, "a"), newMachine(t, b, "a")
		old.config.RetentionCheckInterval, next.config.RetentionCheckInterval = -1, -1
		fixture.CreateTopic(t, old.start().Log, "s", allTiered)
		old.write(20, 3000)
		synctest.Wait() // for the log object of the first collection
		next.start()
		_, err := fixture.Topic(t, old.Log, "s").ApplyRetention(t.Context())
		require.ErrorIs(t, err, leat.ErrFenced)
		require.Zero(t, old.Metrics().Remote.MovedBytes)
	})
}

func TestClonedClusterKeepsTheSegmentsOfItsOriginal(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 10, 3000)
		m.stop()
		clock := leattest.NewClock(time.Now())
		remaining := func() []string {
			for range 7 {
				clock.Advance(30 * time.Minute)
				time.Sleep(time.Second)
			}
			return names(t, b, "segments/")
		}
		original, twin := m.cluster(leattest.WithClock(clock)), newMachine(t, b, "a")
		original.Stop(1)
		twin.disk.Restore(m.disk.Save())
		original.Start(1)
		clone := twin.cluster(leattest.WithClock(clock))
		require.NoError(t, clone.Node(1).DeleteTopic(t.Context(), "s"))
		require.NotEmpty(t, remaining())
		require.Regexp(t, "clone", original.Node(1).Alerts())
		require.Regexp(t, "clone", clone.Node(1).Alerts())

		twin.remote.TakeOver = true
		clone.Restart(1)
		require.NotEmpty(t, remaining(), "the original is still running")
		_, to, err := read(t.Context(), original.Node(1), "s")
		require.NoError(t, err)
		require.Equal(t, end, to)

		original.Stop(1)
		require.NotEmpty(t, remaining(), "the original may start again")
		clone.Restart(1)
		require.Empty(t, remaining())
		require.NotRegexp(t, "clone", clone.Node(1).Alerts())
	})
}

func TestClonedClusterKeepsTheSegmentsOfAStoppedOriginal(t *testing.T) {
	for _, how := range []string{"restarted", "written to"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, _ := tiered(t, b, 10, 3000)
				m.stop()
				clock := leattest.NewClock(time.Now())
				pass := func(halfHours int) {
					for range halfHours {
						clock.Advance(30 * time.Minute)
						time.Sleep(time.Second)
					}
				}
				original, twin := m.cluster(leattest.WithClock(clock)), newMachine(t, b, "a")
				pass(1)
				if twin.disk.Restore(m.disk.Save()); how == "restarted" {
					original.Restart(1)
				} else {
					fill(t, original.Node(1), "s", 1, 100)
					pass(1)
				}
				original.Stop(1)
				clone := twin.cluster(leattest.WithClock(clock)).Node(1)
				require.NoError(t, clone.DeleteTopic(t.Context(), "s"))
				pass(7)
				require.NotEmpty(t, names(t, b, "segments/"))
				require.Regexp(t, "clone", clone.Alerts())
			})
		})
	}
}
