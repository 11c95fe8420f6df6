package remote

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestConversionRefusesBucketWithOnlyBackup(t *testing.T) {
	testenv.NeedsCluster(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		m.stop()
		const raft = "127.0.0.1:1" // Open fails before it listens
		m.config.Cluster = &replication.Config{NodeID: 1, RaftAddr: raft, ClientAddr: "127.0.0.1:2", Seeds: map[uint64]string{1: raft}}
		for _, m.remote.TakeOver = range []bool{true, false} {
			require.ErrorContains(t, m.open(), "Log.UploadBackup")
		}

		m.config.Cluster = nil
		end := m.start().write(1, 100)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}), "the Log is still standalone, and continues its backup")
		m.stop()

		m.remote.Bucket = leattest.NewBucket()
		l := m.cluster().Node(1)
		require.Regexp(t, "no longer backed up.*Log.UploadBackup", l.Alerts())
		require.NoError(t, l.UploadBackup(t.Context(), leat.UploadConfig{Bucket: leattest.NewBucket(), Dir: "staging", AllowUnencrypted: true}))
		require.Empty(t, l.Alerts())
	})
}

func TestConversionInOutageLeavesBackupUnclaimed(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		end := m.write(1, 100)
		m.stop()
		m.bucket.SetFault(down)
		l := m.cluster().Node(1)
		m.bucket.SetFault(nil)
		time.Sleep(40 * time.Second)
		require.Regexp(t, "it holds a backup", l.Alerts())
		require.Equal(t, end, newMachine(t, b, "b").start().end("s"))
	})
}

func TestTakeOverRemovesClaimWithoutSegments(t *testing.T) {
	for name, prepare := range map[string]func(m *machine){
		"empty directory": func(*machine) {},
		"directory with another backup": func(m *machine) {
			m.remote.Bucket = leattest.NewBucket()
			m.start().write(1, 100)
			m.stop()
			m.remote.Bucket = m.bucket
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				node, m := tieredCluster(t, b).Node(1), newMachine(t, b, "a")
				prepare(m)
				require.ErrorIs(t, m.open(), leat.ErrRemote)
				m.remote.TakeOver = true
				end := m.start().write(1, 100)
				require.Equal(t, end, restoredEnd(t, b, time.Time{}))

				fixture.CreateTopic(t, node, "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
				fill(t, node, "s", 40, 8000)
				time.Sleep(10 * time.Second)
				require.Empty(t, names(t, b, "segments/"), "the cluster has lost the bucket")
			})
		})
	}
}

// The cluster has ended a backup, and has no records in the bucket.
func TestTakeOverRestoresClaimedBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		m.cluster().Stop(1)
		next := newMachine(t, b, "b")
		next.remote.TakeOver = true
		require.NoError(t, next.restore(time.Time{}))
		require.ErrorContains(t, next.open(), "has its records")

		for _, name := range names(t, b, "segments/") {
			require.NoError(t, b.Delete(t.Context(), name))
		}
		next.start()
		last, err := archive.ReadLastWrite(t.Context(), b)
		require.NoError(t, err)
		require.Equal(t, [2]string{"b", ""}, [2]string{last.Writer, last.EndedBy})
	})
}

// A scheduled job runs on any node, and each node has its own staging directory.
func TestUploadBackupFromAlternatingNodes(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		tier := leattest.NewBucket()
		c := tieredCluster(t, tier, tier, tier)
		fixture.CreateTopic(t, c.Node(1), "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
		leader := c.Leader("s", 0)
		cfg := leat.UploadConfig{Bucket: b, Dir: "staging", Every: time.Hour, AllowUnencrypted: true}
		const written = 80 * 100_000
		fill(t, c.Node(leader), "s", 80, written/80)
		require.Eventually(t, func() bool { return c.Node(leader).Metrics().Remote.TieredBytes > 4<<20 }, time.Hour, time.Second, "a whole segment")
		for _, node := range []int{leader%3 + 1, leader, leader%3 + 1} {
			end := fill(t, c.Node(leader), "s", 1, 100)
			time.Sleep(time.Second)
			require.NoError(t, c.Node(node).UploadBackup(t.Context(), cfg))
			stored, err := leat.DescribeBackup(t.Context(), b)
			require.NoError(t, err)
			require.Less(t, stored.Ranges[len(stored.Ranges)-1].Bytes, int64(written-3<<20), "tiered records bypass the staging directory")
			require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		}
		info, err := c.Node(leader%3 + 1).ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Equal(t, time.Hour, info.BackupPeriod)

		cfg.Dir, cfg.Bucket = "other", tier
		require.ErrorContains(t, c.Node(1).UploadBackup(t.Context(), cfg), "tiered storage of cluster")
	})
}

func TestUploadBackupOfEncryptedCluster(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, key := t.Context(), make([]byte, 32)
		l := replicationtest.NewCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) { cfg.Encryption = leat.Keys(key) })).Node(1)
		encrypted, err := leat.EncryptedBucket(b, key)
		require.NoError(t, err)
		for property, cfg := range map[string]leat.UploadConfig{
			"Bucket":           {Dir: "staging"},
			"Dir":              {Bucket: encrypted},
			"Every":            {Bucket: encrypted, Dir: "staging", Every: -1},
			"Retention":        {Bucket: encrypted, Dir: "staging", Retention: -1},
			"AllowUnencrypted": {Bucket: b, Dir: "staging"},
		} {
			invalid, ok := errors.AsType[*leat.ConfigError](l.UploadBackup(ctx, cfg))
			require.True(t, ok, property)
			require.Equal(t, "UploadConfig."+property, invalid.Property)
		}
		cfg := leat.UploadConfig{Bucket: encrypted, Dir: "staging"}
		require.NoError(t, l.UploadBackup(ctx, cfg))
		m := newMachine(t, b, "copy")
		target := archive.Target{FS: m.disk.FS(), Dir: dataDir, Progress: func(archive.Progress) {}}
		require.ErrorIs(t, archive.Restore(ctx, encrypted, target, time.Time{}), leat.ErrEncryptionKey)

		require.ErrorIs(t, leattest.New(t).UploadBackup(ctx, cfg), errors.ErrUnsupported)
	})
}
