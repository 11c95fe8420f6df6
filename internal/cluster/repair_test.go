package cluster_test

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/store/keys"
)

func TestCorruptOnlyReplicaRaisesAnAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 1, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) {
			cfg.Machine.ApartBytes, cfg.Machine.ScrubDelay = 2000, 10*time.Second
		}}})
		c.Start(1)
		l, ctx := c.Node(1), t.Context()
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		value := bytes.Repeat([]byte("value "), 500)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Value: value})
		require.NoError(t, err)
		require.Empty(t, l.Alerts())

		_, err = c.Disk(1).Rot(simcluster.Dir, value)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Contains(t, fmt.Sprint(l.Alerts()), "node 1 cannot rebuild a corrupt replica")
		require.False(t, l.Metrics().Cluster.DiskAlarm)
	})
}

func TestCorruptPartitionListEndsLeadershipAndRaisesAlerts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 3, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) {
			cfg.Machine.ScrubDelay = 10 * time.Second
			cfg.Cluster = &leat.ClusterConfig{} // with default timeouts, node 2 leads again before it finds the corruption
		}}})
		c.Start(1, 2, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6, DedicatedShards: 6}) // only three are rebuilt
		require.NoError(t, err)
		info, err := c.Node(1).ClusterInfo(t.Context())
		require.NoError(t, err)
		shards := []uint64{info.Shards[1].ID, info.Shards[2].ID, info.Shards[3].ID}
		time.Sleep(time.Second)
		c.Stop(2)

		// A rebuild cannot remove a replica without the list of its partitions.
		rotten, err := c.Disk(2).Rot(simcluster.Dir, keys.Shard(keys.KindMember, base.ShardID(shards[0])), "", ".log")
		require.NoError(t, err)
		require.Len(t, rotten, 1)
		c.Start(2)
		time.Sleep(30 * time.Second)
		alerts := fmt.Sprint(c.Node(2).Alerts())
		require.Contains(t, alerts, fmt.Sprint("node 2 cannot start its replicas of shards ", shards))
		require.NotContains(t, alerts, "\n")
		terms := func() (all []uint64) {
			info, err := c.Node(1).ClusterInfo(t.Context())
			require.NoError(t, err)
			for _, s := range info.Shards[1:] {
				require.Contains(t, []uint64{1, 3}, s.Leader, "shard %d", s.ID)
				all = append(all, s.Term)
			}
			return all
		}
		before := terms()
		time.Sleep(10 * time.Second)
		require.Equal(t, before, terms(), "leadership has returned to the preferred node")

		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "t"))
		time.Sleep(5 * time.Second)
		alerts = fmt.Sprint(c.Node(2).Alerts())
		require.Contains(t, alerts, "node 2 cannot remove its replicas")
		require.NotContains(t, alerts, "cannot start")
	})
}
