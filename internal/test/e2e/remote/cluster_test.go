package remote

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// tieredCluster returns a cluster whose nodes have their own connections to the buckets.
func tieredCluster(t *testing.T, buckets ...*leattest.Bucket) *replicationtest.Cluster {
	return replicationtest.NewCluster(t, len(buckets), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
		cfg.Logger, cfg.Remote, cfg.RetentionCheckInterval = nil, &leat.RemoteConfig{Bucket: buckets[node-1]}, time.Second
		seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = 2<<10, 16
	}))
}

func TestReplicasShareSegments(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		c := tieredCluster(t, b, b, b)
		fixture.CreateTopic(t, c.Node(1), "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
		end := fill(t, c.Node(1), "s", 100, 8000)
		time.Sleep(5 * time.Second)
		_, stored := b.Size("segments/")
		require.Greater(t, stored, int64(500_000))
		require.Less(t, stored, int64(820_000), "one copy")

		b.SetFault(down)
		c.Kill(3)
		c.Wipe(3)
		c.Start(3)
		require.Eventually(t, func() bool { return c.Node(3).Metrics().Remote.TieredBytes > 500_000 }, time.Minute, time.Second,
			"a replica is rebuilt from references")
		b.SetFault(nil)
		for node := 1; node <= 3; node++ {
			_, to, err := read(t.Context(), c.Node(node), "s")
			require.NoError(t, err)
			require.Equal(t, end, to)
		}

		require.NoError(t, c.Node(1).Checkpoint(t.Context(), "checkpoint"))
		_, err := leat.DescribeBackup(t.Context(), b)
		require.ErrorIs(t, err, leat.ErrNoBackup)
		require.ErrorContains(t, newMachine(t, b, "a").open(), "tiered storage of cluster")
	})
}

// A node without a replica must not take a pending download for a gap that compaction has left.
func TestNodeWithoutReplicaWaitsForDownload(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		c := tieredCluster(t, b, b, b)
		fixture.CreateTopic(t, c.Node(1), "s", leat.TopicConfig{ReplicationFactor: 1, RemoteStorage: true, LocalRetentionBytes: 1})
		end := fill(t, c.Node(1), "s", 40, 8000)
		require.Eventually(t, func() bool { return len(names(t, b, "segments/")) > 0 }, time.Hour, time.Second)
		leader := c.Leader("s", 0)
		c.Restart(leader)
		b.SetFault(slowly(15 * time.Second))
		from, to, err := read(t.Context(), c.Node(leader%3+1), "s")
		require.NoError(t, err)
		require.Equal(t, [2]leat.Offset{0, end}, [2]leat.Offset{from, to})
		require.NotZero(t, c.Node(leader).Metrics().Remote.DownloadedBytes)
	})
}

func TestNodeWithAnotherBucketTiersNothing(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		other := leattest.NewBucket()
		other.SetFault(func(context.Context, leattest.BucketRequest) error { return errDown })
		c := tieredCluster(t, b, b, other)
		fixture.CreateTopic(t, c.Node(1), "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
		fill(t, c.Node(1), "s", 40, 8000)
		time.Sleep(10 * time.Second)
		other.SetFault(nil)
		time.Sleep(10 * time.Second)
		require.Empty(t, names(t, other, ""))
		_, err := fixture.Topic(t, c.Node(3), "s").ApplyRetention(t.Context())
		require.ErrorContains(t, err, "all nodes need the same bucket")
	})
}

func TestControllerDeletesSegments(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		clock := leattest.NewClock(time.Now())
		c := replicationtest.NewCluster(t, 1, leattest.WithClock(clock), leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Logger, cfg.Remote, cfg.RetentionCheckInterval = nil, &leat.RemoteConfig{Bucket: b}, time.Second
			seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = 2<<10, 16
		}))
		l := c.Node(1)
		hour := func() (segments int) {
			clock.Advance(time.Hour)
			time.Sleep(5 * time.Second)
			segments, _ = b.Size("segments/")
			return segments
		}
		for _, topic := range []string{"deleted", "s"} {
			fixture.CreateTopic(t, l, topic, allTiered)
			fill(t, l, topic, 60, 8000)
		}
		for range 3 { // the Raft log releases its batches when they have aged
			hour()
		}
		before := hour()
		require.Greater(t, l.Metrics().Remote.TieredBytes, int64(120*8000))
		require.NoError(t, l.DeleteTopic(t.Context(), "deleted"))
		require.Equal(t, before, hour(), "an hour behind")
		require.Less(t, hour(), before)
		requests := b.Requests()
		hour()
		require.Equal(t, requests+1, b.Requests(), "an idle cluster only looks for clones")
		from, to, err := read(t.Context(), l, "s")
		require.NoError(t, err)
		require.Equal(t, [2]leat.Offset{0, 60}, [2]leat.Offset{from, to})
	})
}

func TestClusterReservesItsBucketBeforeTiering(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		tieredCluster(t, b, b, b)
		require.ErrorContains(t, newMachine(t, b, "a").open(), "tiered storage of cluster")
	})
}

// The first record is larger than a producer's buffer, the tail cache and a memtable.
func TestTieredClusterWithSmallestMemoryBudget(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
			cfg.Logger, cfg.Remote, cfg.RetentionCheckInterval = nil, &leat.RemoteConfig{Bucket: b}, time.Second
			cfg.MemoryBudget, seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = 16<<20, 2<<10, 16
		}))
		fixture.CreateTopic(t, c.Node(1), "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1, MaxMessageBytes: 3 << 20})
		c.Stop(3)
		fill(t, c.Node(1), "s", 1, 2<<20+8)
		time.Sleep(time.Second) // fill asks the local replica for the end, and that may lag
		end := fill(t, c.Node(1), "s", 100, 8000)
		c.Start(3)
		l := c.Node(3)
		require.Eventually(t, func() bool { return l.Metrics().Remote.TieredBytes > 2<<20 }, 10*time.Minute, time.Second)
		c.Restart(3) // empties the caches
		from, to, err := read(t.Context(), c.Node(3), "s")
		require.NoError(t, err)
		require.Equal(t, [2]leat.Offset{0, end}, [2]leat.Offset{from, to})
	})
}
