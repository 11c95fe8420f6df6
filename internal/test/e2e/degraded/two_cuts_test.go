package degraded

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The node reaches the controller and its coordinator, but no other replica of its partition.
func TestPartitionsLeaveANodeThatIsCutOffFromTheirReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		c := &cluster{t: t, ctx: ctx, Cluster: replicationtest.NewCluster(t, 5, leattest.WithConfig(func(c *leat.Config) {
			c.Logger, c.Cluster, c.Groups.OffsetsPartitions = slog.New(slog.DiscardHandler), &replication.Config{ReplicationFactor: 5, ShardsPerFactor: 1}, 1
		}))}
		defer c.tasks.Wait()
		defer cancel()
		defer c.Heal()
		c.SlowAll(replicationtest.Link{Latency: 500 * time.Microsecond})
		_, err := c.Node(1).CreateTopic(ctx, "in", leat.TopicConfig{ReplicationFactor: 3})
		require.NoError(t, err)
		info, err := c.Node(1).ClusterInfo(ctx)
		require.NoError(t, err)
		replicas := info.Shards[slices.IndexFunc(info.Shards, func(s leat.ShardInfo) bool { return len(s.Replicas) == 3 })].Replicas
		owner, second, third := int(replicas[0].Node), int(replicas[1].Node), int(replicas[2].Node)
		handled := c.process(owner, second)
		c.Cut(owner, second)
		c.Cut(owner, third)
		t.Log("the partition has moved after", c.await(45*time.Second, "the move", func() bool { return c.pass(second, handled) == second }))
	})
}
