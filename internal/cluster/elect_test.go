package cluster_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
)

// elect requests a preferred leader election from a node, for all topics if none are given. It
// returns the error code of partition 0 of each topic in the response.
func elect(t *testing.T, client *kgo.Client, node int, kind int8, topics ...string) map[string]int16 {
	t.Helper()
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType, req.TimeoutMillis = kind, 20_000
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: name, Partitions: []int32{0}})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	resp, err := client.Broker(node).Request(ctx, req)
	require.NoError(t, err)
	require.Zero(t, resp.(*kmsg.ElectLeadersResponse).ErrorCode)
	codes := make(map[string]int16)
	for _, topic := range resp.(*kmsg.ElectLeadersResponse).Topics {
		for _, p := range topic.Partitions {
			codes[topic.Topic] = p.ErrorCode
			require.Equal(t, p.ErrorCode == 0, p.ErrorMessage == nil)
		}
	}
	return codes
}

// placed returns the leader and preferred leader of a topic's partition 0, as a node advertises
// them.
func (c *testCluster) placed(t *testing.T, node int, topic string) (leader, preferred int32) {
	t.Helper()
	known, err := c.Node(node).Topic(t.Context(), topic)
	require.NoError(t, err)
	p := c.at(node).Placements(engine.TopicID(known.ID()))[0]
	return p.Leader, p.Replicas[0]
}

// moveOffPreferred makes a non-preferred replica lead a topic's partition 0, and stops it from
// transferring the leadership back.
func (c *testCluster) moveOffPreferred(t *testing.T, topic string) {
	t.Helper()
	v, err := c.at(1).View()
	require.NoError(t, err)
	p, ok := v.Image.Partition(topic, 0)
	require.True(t, ok)
	preferred := v.Image.Shard(p.Shard).Preferred
	from := c.partition(int(preferred[0]), topic, 0)
	require.Eventually(t, func() bool { return from.Leadership().Node == preferred[0] }, 20*time.Second, time.Millisecond)
	for id := 1; id <= c.Len(); id++ {
		c.partition(id, topic, 0).StopReconciling()
	}
	require.NoError(t, from.TransferLeadership(t.Context(), preferred[1]))
	for id := 1; id <= c.Len(); id++ {
		require.Eventually(t, func() bool { leader, _ := c.placed(t, id, topic); return leader == int32(preferred[1]) }, 20*time.Second, time.Millisecond)
	}
}

// The election is requested from the leader, a follower, and a node without a replica.
func TestElectsPreferredLeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
		require.NoError(t, err)
		defer client.Close()
		for name, replicas := range map[string]int{"two": 2, "three": 3} {
			_, err := c.Node(1).CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 1, ReplicationFactor: replicas, DedicatedShards: 1})
			require.NoError(t, err)
		}
		needless := map[string]int16{"two": kerr.ElectionNotNeeded.Code, "three": kerr.ElectionNotNeeded.Code, "none": kerr.UnknownTopicOrPartition.Code}
		for node := 1; node <= 3; node++ {
			for _, name := range []string{"two", "three"} { // the node may lag
				require.Eventually(t, func() bool {
					leader, preferred := c.placed(t, node, name)
					return leader == preferred
				}, 20*time.Second, time.Millisecond)
			}
			require.Equal(t, needless, elect(t, client, node, 0, "two", "three", "none"))
			c.moveOffPreferred(t, "two")
			c.moveOffPreferred(t, "three")
			asked := []string{"two", "three"}
			if node == 3 {
				asked = nil // all topics
			}
			require.Equal(t, map[string]int16{"two": 0, "three": 0}, elect(t, client, node, 0, asked...))
			for _, name := range []string{"two", "three"} {
				leader, preferred := c.placed(t, node, name)
				require.Equal(t, preferred, leader, "node %d has answered, and topic %q has another leader", node, name)
			}
		}
		require.Equal(t, map[string]int16{"two": kerr.InvalidRequest.Code}, elect(t, client, 1, 1, "two"), "unclean")

		_, preferred := c.placed(t, 1, "three")
		c.Stop(int(preferred))
		for _, node := range slices.DeleteFunc([]int{1, 2, 3}, func(n int) bool { return n == int(preferred) }) {
			require.Equal(t, map[string]int16{"three": kerr.PreferredLeaderNotAvailable.Code}, elect(t, client, node, 0, "three"))
		}
	})
}
