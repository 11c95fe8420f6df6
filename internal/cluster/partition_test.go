package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Every node reports a partition's leader and replicas, before and after the leader is lost.
func TestPartitionInfo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		awaitPreferred(t, c)
		lead := uint64(c.Leader("t", 0))
		agree := func(leader func(n uint64) bool) {
			t.Helper()
			require.Eventually(t, func() bool {
				var seen []uint64
				for id := 1; id <= c.Len(); id++ {
					l := c.Node(id)
					if l == nil {
						continue
					}
					topic, err := l.Topic(t.Context(), "t")
					require.NoError(t, err)
					infos, err := topic.PartitionInfos(t.Context())
					require.NoError(t, err)
					require.ElementsMatch(t, []uint64{1, 2, 3}, infos[0].Replicas)
					p, err := topic.Partition(0)
					require.NoError(t, err)
					info, err := p.Info(t.Context())
					require.NoError(t, err)
					require.Equal(t, infos[0].Replicas, info.Replicas)
					if !leader(info.Leader) || len(seen) > 0 && seen[0] != info.Leader {
						return false
					}
					seen = append(seen, info.Leader)
				}
				return true
			}, 20*time.Second, 10*time.Millisecond)
		}
		agree(func(n uint64) bool { return n == lead })
		c.Stop(int(lead))
		agree(func(n uint64) bool { return n != 0 && n != lead })
	})
}

// A new local replica may lag behind bounds that the leader reported earlier. The reported bounds
// never decrease.
func TestPartitionInfoIsMonotonic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := clustertest.CreateTopic(t, clustertest.OpenNode(t), engine.NewTopic{Name: "t", Number: 1}).Partition(0)
		require.NotNil(t, p.Here())
		p.Learn(3, 9)
		info, err := p.Handle().Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, [2]base.Offset{3, 9}, [2]base.Offset{info.LogStart, info.HighWatermark})
	})
}

func TestDialedOffsetsDoNotDecreaseAtANodeThatLags(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithoutLeakCheck())
		l := c.DialLog() // it starts at node 1
		topic, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := topic.Partition(0)
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		require.NoError(t, c.at(2).Core.Raft.StopShard(c.at(2).Core.Machine.Image().Topic("t").Partitions[0].Shard))
		producer, err := l.NewProducer()
		require.NoError(t, err)
		_, err = producer.ProduceSync(t.Context(), leat.Record{Topic: "t"})
		require.NoError(t, err)
		time.Sleep(time.Second)
		check := func() {
			info, err := p.Info(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, 1, info.HighWatermark)
			all, err := topic.PartitionInfos(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, 1, all[0].HighWatermark)
		}
		check()
		c.Crash(100, 1)
		check()
	})
}
