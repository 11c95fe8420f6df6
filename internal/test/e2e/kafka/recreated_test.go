package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// librdkafka ignores metadata with a lower leader epoch than it has seen for a partition, and keeps its position at an equal one.
func TestRecreatedTopicHasHigherEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		var before [4]int32
		for round, other := range []string{"a", "b", "c", "d"} {
			fixture.CreateTopic(t, c.Node(1), "orders", leat.TopicConfig{Partitions: 4, Spread: true})
			for partition, epoch := range leaderEpochs(t, c) {
				fixture.Produce(t, c.Node(2), "orders", int32(partition), "v")
				require.Greater(t, epoch, before[partition])
			}
			if round%2 == 0 { // raises the terms of some shards
				c.Restart(3)
				time.Sleep(10 * time.Second)
			}
			before = leaderEpochs(t, c)
			require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "orders"))
			fixture.CreateTopic(t, c.Node(1), other, leat.TopicConfig{Spread: true})
		}
	})
}

// A dedicated shard starts in the first term, and the nodes know the old one only from their disks.
func TestRecreatedTopicHasHigherEpochsAfterRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		config := leat.TopicConfig{Partitions: 4, DedicatedShards: 1}
		fixture.CreateTopic(t, c.Node(1), "orders", config)
		before := leaderEpochs(t, c)
		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "orders"))
		for node := 1; node <= 3; node++ {
			time.Sleep(time.Second)
			c.Restart(node)
		}
		fixture.CreateTopic(t, c.Node(1), "orders", config)
		for partition, epoch := range leaderEpochs(t, c) {
			require.Greater(t, epoch, before[partition])
		}
	})
}

func leaderEpochs(t *testing.T, c *replicationtest.Cluster) (all [4]int32) {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
	require.NoError(t, err)
	defer client.Close()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new("orders")}}
	resp, err := req.RequestWith(t.Context(), client.Broker(1))
	require.NoError(t, err)
	for _, p := range resp.Topics[0].Partitions {
		all[p.Partition] = p.LeaderEpoch
	}
	return all
}
