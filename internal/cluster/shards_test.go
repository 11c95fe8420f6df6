package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// dedicatedShards waits until there are want dedicated shards, each with the given number of
// replicas, and no shard is moving. It returns those shards.
func dedicatedShards(t *testing.T, l *leat.Log, want, replicas int) (shards []leat.ShardInfo) {
	t.Helper()
	require.Eventually(t, func() bool {
		info, err := l.ClusterInfo(t.Context())
		require.NoError(t, err)
		shards = nil
		for _, s := range info.Shards {
			if s.Moving {
				return false
			}
			if s.Kind == "dedicated" {
				shards = append(shards, s)
			}
		}
		for _, s := range shards {
			if len(s.Replicas) != replicas || s.Leader == 0 {
				return false
			}
			for _, r := range s.Replicas {
				if r.State != "voter" {
					return false
				}
			}
		}
		return len(shards) == want
	}, 30*time.Second, 10*time.Millisecond, "%+v", shards)
	return shards
}

// A topic gets dedicated shards, whose replication factor changes while records are produced.
func TestDedicatedShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		_, err := c.Node(1).CreateTopic(ctx, "own", leat.TopicConfig{Partitions: 4, ReplicationFactor: 2, DedicatedShards: 2})
		require.NoError(t, err)
		for _, name := range []string{"a", "b"} { // more partitions than shared shards
			_, err := c.Node(1).CreateTopic(ctx, name, leat.TopicConfig{Partitions: 12})
			require.NoError(t, err)
		}
		for _, s := range dedicatedShards(t, c.Node(2), 2, 2) {
			require.Equal(t, 2, s.Partitions)
		}
		topic, err := c.Node(3).Topic(ctx, "own")
		require.NoError(t, err)
		require.Equal(t, 2, topic.Config().DedicatedShards)

		p, err := c.Node(4).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		stop, produced := make(chan struct{}), make(chan error, 1)
		sent := 0
		go func() {
			for ; ; sent++ {
				select {
				case <-stop:
					produced <- nil
					return
				case <-time.After(time.Millisecond): // leave CPU for other tests
				}
				if _, err := p.ProduceSync(ctx, leat.Record{Topic: "own", Partition: int32(sent % 4), Value: fmt.Append(nil, sent)}); err != nil {
					produced <- err
					return
				}
			}
		}()
		for i, factor := range []int{4, 1, 3} {
			require.NoError(t, c.Node(1+i).SetReplicationFactor(ctx, "own", factor))
			require.Eventually(t, func() bool { return topic.Config().ReplicationFactor == factor }, 20*time.Second, time.Millisecond)
			dedicatedShards(t, c.Node(4), 2, factor)
			dedicatedShards(t, c.Node(3), 2, factor) // topic is a handle of node 3
			infos, err := topic.PartitionInfos(ctx)
			require.NoError(t, err)
			for _, info := range infos {
				require.Len(t, info.Replicas, factor)
			}
		}
		close(stop)
		require.NoError(t, <-produced)
		require.Positive(t, sent)
		for id := 1; id <= 4; id++ {
			consumer, err := c.Node(id).NewConsumer(leat.Assign("own"))
			require.NoError(t, err)
			seen := make(map[string]bool)
			for r, err := range consumer.RecordsToEnd(ctx) {
				require.NoError(t, err)
				require.False(t, seen[string(r.Value)], "node %d has %s twice", id, r.Value)
				seen[string(r.Value)] = true
			}
			require.Len(t, seen, sent, "node %d", id)
			require.NoError(t, consumer.Close())
		}

		require.ErrorIs(t, c.Node(1).SetReplicationFactor(ctx, "own", 5), leat.ErrTooFewNodes)
		require.ErrorIs(t, c.Node(1).SetReplicationFactor(ctx, "none", 2), leat.ErrUnknownTopic)
		for _, factor := range []int{0, -1} {
			require.Error(t, c.Node(1).SetReplicationFactor(ctx, "own", factor))
		}
		var bad *leat.ConfigError
		require.ErrorAs(t, c.Node(1).AlterTopic(ctx, "own", func(cfg *leat.TopicConfig) { cfg.ReplicationFactor = 2 }), &bad)
		require.Equal(t, "replication.factor", bad.Property)
		require.NoError(t, c.Node(1).AlterTopic(ctx, "own", func(cfg *leat.TopicConfig) { cfg.RetentionBytes = 1 << 30 }))
		err = c.Node(1).SetReplicationFactor(ctx, "a", 2)
		require.ErrorAs(t, err, &bad)
		require.ErrorContains(t, err, `shared with topic "b"`)
		require.NoError(t, c.Node(2).DeleteTopic(ctx, "own"))
		dedicatedShards(t, c.Node(3), 0, 0)
	})
}

// One of several reassignments is invalid. The others proceed, as the response reports. Each node
// lists exactly the partitions that it stores.
func TestKafkaReassignSome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
		require.NoError(t, err)
		defer client.Close()
		adm := kadm.NewClient(client)
		own := map[string]*string{"leat.dedicated.shards": kadm.StringPtr("1")}
		_, err = adm.CreateTopics(ctx, 2, 2, own, "good", "bad")
		require.NoError(t, err)
		replicas := func(topic string) []int32 {
			topics, err := adm.ListTopics(ctx, topic)
			require.NoError(t, err)
			require.Len(t, topics[topic].Partitions, 2)
			return topics[topic].Partitions[1].Replicas
		}
		listed := func(topic string) (nodes []int32) {
			dirs, err := adm.DescribeAllLogDirs(ctx, nil)
			require.NoError(t, err)
			for node := range dirs {
				if _, ok := dirs[node].LookupPartition(topic, 1); ok {
					nodes = append(nodes, node)
				}
			}
			slices.Sort(nodes)
			return nodes
		}
		require.Eventually(t, func() bool { return slices.Equal(slices.Sorted(slices.Values(replicas("good"))), listed("good")) }, 20*time.Second, 10*time.Millisecond,
			"the nodes that list a partition are those that have it")

		to := replicas("good") // change only the preferred leader, which automatic balancing leaves alone
		slices.Reverse(to)
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.TimeoutMillis, req.AllowReplicationFactorChange = 20_000, false
		for topic, nodes := range map[string][]int32{"good": to, "bad": {1, 2, 3}} {
			rt := kmsg.NewAlterPartitionAssignmentsRequestTopic()
			rt.Topic = topic
			for n := range int32(2) {
				rp := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
				rp.Partition, rp.Replicas = n, nodes
				rt.Partitions = append(rt.Partitions, rp)
			}
			req.Topics = append(req.Topics, rt)
		}
		resp, err := req.RequestWith(ctx, client)
		require.NoError(t, err)
		require.Zero(t, resp.ErrorCode)
		for _, rt := range resp.Topics {
			for _, rp := range rt.Partitions {
				if rt.Topic == "good" {
					require.Zero(t, rp.ErrorCode)
				} else {
					require.Equal(t, kerr.InvalidReplicationFactor.Code, rp.ErrorCode)
				}
			}
		}
		require.Eventually(t, func() bool { return slices.Equal(to, replicas("good")) }, 30*time.Second, 10*time.Millisecond)
		require.Len(t, replicas("bad"), 2)
	})
}

// Dedicated shards over Kafka's protocol: a topic config creates them, and a reassignment changes
// their replicas.
func TestKafkaDedicatedShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		require.NoError(t, err)
		defer client.Close()
		adm := kadm.NewClient(client)
		one, two := "1", "0"
		_, err = adm.CreateTopic(ctx, 2, 2, map[string]*string{"leat.dedicated.shards": &one}, "own")
		require.NoError(t, err)
		refused, err := adm.CreateTopic(ctx, 2, 2, map[string]*string{"leat.dedicated.shards": &two}, "bad")
		require.ErrorIs(t, err, kerr.InvalidConfig)
		require.Contains(t, refused.ErrMessage, "leat.dedicated.shards")
		dedicatedShards(t, c.Node(1), 1, 2)
		configs, err := adm.DescribeTopicConfigs(ctx, "own")
		require.NoError(t, err)
		found := false
		for _, k := range configs[0].Configs {
			if k.Key == "leat.dedicated.shards" {
				found = true
				require.Equal(t, "1", *k.Value)
			}
		}
		require.True(t, found)
		_, _, err = client.ProducerID(ctx) // before any sink can wait for it under a sync.Mutex
		require.NoError(t, err)
		for n := range 20 {
			require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "own", Value: fmt.Append(nil, n)}).FirstErr())
		}
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign("own", 0, []int32{4, 3, 2, 1})
		answers, err := adm.AlterPartitionAssignments(ctx, move)
		require.NoError(t, err)
		require.Error(t, answers.Error(), "half of a shard cannot move")
		move.Assign("own", 1, []int32{4, 3, 2, 1})
		answers, err = adm.AlterPartitionAssignments(ctx, move)
		require.NoError(t, err)
		require.NoError(t, answers.Error())
		dedicatedShards(t, c.Node(2), 1, 4)
		require.Eventually(t, func() bool { // the queried node may lag briefly
			topics, err := adm.ListTopics(ctx, "own")
			require.NoError(t, err)
			for _, p := range topics["own"].Partitions {
				if len(p.Replicas) != 4 {
					return false
				}
			}
			return true
		}, 20*time.Second, 10*time.Millisecond)
		ends, err := adm.ListEndOffsets(ctx, "own")
		require.NoError(t, err)
		var total int64
		ends.Each(func(o kadm.ListedOffset) { total += o.Offset })
		require.EqualValues(t, 20, total)
	})
}
