package replicationtest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication"
)

// Each node is isolated in turn, whether or not it is the controller. With one replica per
// partition, a node knows most leaders only from heartbeat responses.
func TestNodeReportsLostQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 3, WithNodeConfig(func(_ int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ShardsPerFactor: 3, HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout}
		}))
		ctx := kafkatest.Context(t)
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1})
		require.NoError(t, err)
		c.Partition([]int{1}, []int{2}, []int{3})
		for id := 1; id <= 3; id++ {
			l := c.Node(id)
			require.Eventually(t, func() bool { return l.Metrics().Cluster.NoQuorum }, time.Minute, 10*time.Millisecond)
			require.ErrorIs(t, l.Ready(ctx), leat.ErrNoQuorum)
			_, err := l.Topic(ctx, "created-elsewhere")
			require.ErrorIs(t, err, leat.ErrNoQuorum)
			require.ErrorIs(t, err, leat.ErrUnknownTopic)
			require.GreaterOrEqual(t, l.Metrics().Cluster.OfflinePartitions, 2)

			info, err := l.ClusterInfo(ctx)
			require.NoError(t, err)
			require.True(t, info.NoQuorum)
			require.Zero(t, info.Controller)
			require.Len(t, info.Alerts, 1)
			require.Contains(t, info.Alerts[0], "no quorum")
			for _, n := range info.Nodes {
				if int(n.ID) != id {
					require.NotEqual(t, "active", n.State)
					require.Zero(t, n.Leaders)
				}
			}

			client := kafkatest.Client(t, c.ClientAddrs()[id-1], kgo.Dialer(c.Dial))
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client.SeedBrokers()[0])
			require.NoError(t, err)
			require.EqualValues(t, -1, m.ControllerID)
		}
		c.Heal()
		for id := 1; id <= 3; id++ {
			l := c.Node(id)
			require.Eventually(t, func() bool { return l.Ready(ctx) == nil && !l.Metrics().Cluster.NoQuorum }, time.Minute, 10*time.Millisecond)
		}
	})
}
