package sick

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

func (c *cluster) awaitSick(node int, want bool) {
	c.t.Helper()
	c.await(time.Minute, "the alert", func() bool { return strings.Contains(c.alerts(node), "is sick") == want })
}

func TestConsumerBypassesAHungDisk(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				node := map[string]int{"leader": c.leader, "follower": c.third}[role]
				defer c.RepairDisk(node)
				consumer, err := c.Node(node).NewConsumer(leat.Assign("in"), leat.StartAt(leat.Earliest))
				require.NoError(t, err)
				defer consumer.Close()
				deliver := func(value string, limit time.Duration) {
					ctx, cancel := context.WithTimeout(c.ctx, limit)
					defer cancel()
					fixture.Produce(t, c.Node(c.second), "in", 0, value)
					records, err := consumer.Poll(ctx, 10)
					require.NoError(t, err, value)
					require.Len(t, records, 1)
					require.Equal(t, value, string(records[0].Value))
				}
				deliver("before", time.Second)
				c.SlowDisk(node, hung)
				deliver("first", 15*time.Second)
				deliver("second", 15*time.Second)
				deliver("sick", time.Second)
				c.RepairDisk(node)
				c.awaitSick(node, false)
				deliver("after", 5*time.Second)
			})
		})
	}
}

func TestSickFollowerRejectsFetches(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		raw, err := c.Dial(c.ctx, "tcp", c.ClientAddrs()[c.third-1])
		require.NoError(t, err)
		conn, req, partition := kafkatest.Wrap(t, raw), kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
		req.Version, req.ReplicaID, partition.PartitionMaxBytes = 11, -1, 1000
		req.Topics = []kmsg.FetchRequestTopic{{Topic: "in", Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
		fetch := func() error {
			return kerr.ErrorForCode(conn.RoundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode)
		}
		require.NoError(t, fetch())
		c.SlowDisk(c.third, 200*time.Millisecond)
		c.update(c.leader)
		c.awaitSick(c.third, true)
		require.ErrorIs(t, fetch(), kerr.NotLeaderForPartition)
		c.RepairDisk(c.third)
		c.awaitSick(c.third, false)
		require.NoError(t, fetch())
	})
}
