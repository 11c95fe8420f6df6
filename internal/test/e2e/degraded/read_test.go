package degraded

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication/replicationtest"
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

// fetcher returns a function that sends a Fetch request for "in" to a node.
func (c *cluster) fetcher(node int) (fetch func() error) {
	raw, err := c.Dial(c.ctx, "tcp", c.ClientAddrs()[node-1])
	require.NoError(c.t, err)
	conn, req, partition := kafkatest.Wrap(c.t, raw), kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	req.Version, req.ReplicaID, partition.PartitionMaxBytes = 11, -1, 1000
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "in", Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	return func() error {
		return kerr.ErrorForCode(conn.RoundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode)
	}
}

func TestHungLeaderRejectsFetches(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		fetch := c.fetcher(c.leader)
		require.NoError(t, fetch())
		defer c.RepairDisk(c.leader)
		c.SlowDisk(c.leader, hung)
		c.tasks.Go(func() { c.update(c.second) })
		t.Log("rejected after", c.await(15*time.Second, "the rejection", func() bool { return errors.Is(fetch(), kerr.NotLeaderForPartition) }))
		c.RepairDisk(c.leader)
		c.await(time.Minute, "the return", func() bool { return fetch() == nil })
	})
}

func TestKafkaClientsLeaveAHungLeader(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		// Its first requests for metadata go to the leader.
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[c.leader-1]), kgo.Dialer(c.Dial), kgo.ConsumeTopics("in"), kgo.DefaultProduceTopic("in"))
		require.NoError(t, err)
		defer client.Close()
		pass := func() time.Duration {
			began := time.Now()
			require.NoError(t, client.ProduceSync(c.ctx, kgo.StringRecord("v")).FirstErr())
			require.NoError(t, client.PollFetches(c.ctx).Err())
			return time.Since(began)
		}
		pass()
		time.Sleep(7 * time.Second)
		defer c.RepairDisk(c.leader)
		c.SlowDisk(c.leader, hung)
		took := pass()
		t.Log("a record passed after", took)
		require.Less(t, took, 15*time.Second)

		raw, err := c.Dial(c.ctx, "tcp", c.ClientAddrs()[c.leader-1])
		require.NoError(t, err)
		metadata := kafkatest.Wrap(t, raw).RoundTrip(&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("in")}}})
		require.Contains(t, []int{c.second, c.third}, int(metadata.(*kmsg.MetadataResponse).Topics[0].Partitions[0].Leader))
	})
}

func TestWaitingKafkaConsumerLeavesAHungLeader(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[c.leader-1]), kgo.Dialer(c.Dial), kgo.ConsumeTopics("in"))
		require.NoError(t, err)
		defer client.Close()
		fixture.Produce(t, c.Node(c.second), "in", 0, "first")
		require.NoError(t, client.PollFetches(c.ctx).Err())
		time.Sleep(7 * time.Second)
		defer c.RepairDisk(c.leader)
		c.SlowDisk(c.leader, hung)
		began := time.Now()
		fixture.Produce(t, c.Node(c.second), "in", 0, "second")
		require.NoError(t, client.PollFetches(c.ctx).Err())
		t.Log("consumed after", time.Since(began))
		require.Less(t, time.Since(began), 16500*time.Millisecond)
	})
}

func TestSickFollowerRejectsFetches(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		fetch := c.fetcher(c.third)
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

// The deadline is shorter than a Raft tick, and longer than the two round trips.
func TestReadGetsAllOfAShortDeadline(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.update(c.second)
		c.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
		rows, err := c.Node(c.second).Table(c.ctx, "rows")
		require.NoError(t, err)
		for range 30 {
			time.Sleep(137 * time.Millisecond)
			ctx, cancel := context.WithTimeout(c.ctx, 60*time.Millisecond)
			_, _, err := rows.Get(ctx, []byte("k"))
			cancel()
			require.NoError(t, err)
		}
	}, oneShard)
}
