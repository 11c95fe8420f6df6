package lifecycle

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

const offlineSession = 2 * time.Second

// offlineCluster has a topic t with six partitions.
type offlineCluster struct {
	*replicationtest.Cluster
	t *testing.T
}

func newOfflineCluster(t *testing.T, nodes, factor int) offlineCluster {
	c := offlineCluster{replicationtest.NewCluster(t, nodes, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
		cfg.Cluster = &replication.Config{ShardsPerFactor: 6, HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: offlineSession}
		cfg.Groups.OffsetsPartitions = 1
	})), t}
	_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6, ReplicationFactor: factor})
	require.NoError(t, err)
	return c
}

func (c offlineCluster) metadata(node int) []kmsg.MetadataResponseTopicPartition {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[node-1]), kgo.Dialer(c.Dial))
	require.NoError(c.t, err)
	defer client.Close()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new("t")}}
	m, err := req.RequestWith(kafkatest.Context(c.t), client.SeedBrokers()[0])
	require.NoError(c.t, err)
	return m.Topics[0].Partitions
}

// with returns the partitions that have replicas on all the nodes.
func (c offlineCluster) with(nodes ...int) (partitions []int32) {
	for _, p := range c.metadata(1) {
		if !slices.ContainsFunc(nodes, func(n int) bool { return !slices.Contains(p.Replicas, int32(n)) }) {
			partitions = append(partitions, p.Partition)
		}
	}
	require.NotEmpty(c.t, partitions)
	return partitions
}

// requireOffline checks the Metadata response, ClusterInfo and the metrics of each node.
func (c offlineCluster) requireOffline(want []int32, nodes ...int) {
	c.t.Helper()
	for _, node := range nodes {
		var got []int32
		for _, p := range c.metadata(node) {
			if p.Leader < 0 {
				got = append(got, p.Partition)
			}
		}
		require.Equal(c.t, want, got, "Metadata of node %d", node)
		info, err := c.Node(node).ClusterInfo(c.t.Context())
		require.NoError(c.t, err)
		offline := 0
		for _, s := range info.Shards {
			if s.Leader == 0 {
				offline += s.Partitions
			}
		}
		require.Equal(c.t, len(want), offline, "ClusterInfo of node %d", node)
		require.Equal(c.t, len(want), c.Node(node).Metrics().Cluster.OfflinePartitions, "metrics of node %d", node)
	}
}

// roles returns the controller of three nodes, and the two others.
func (c offlineCluster) roles() (controller, a, b int) {
	info, err := c.Node(1).ClusterInfo(c.t.Context())
	require.NoError(c.t, err)
	controller = int(info.Controller)
	return controller, controller%3 + 1, (controller+1)%3 + 1
}

func TestOfflinePartitionsWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newOfflineCluster(t, 3, 2)
		controller, a, b := c.roles()
		want := c.with(b)
		c.Kill(b)
		time.Sleep(2 * offlineSession)
		c.requireOffline(want, controller, a)
		c.Start(b)
		time.Sleep(2 * offlineSession)
		c.requireOffline(nil, 1, 2, 3)
		c.Stop(b)
		c.requireOffline(want, controller, a)
	})
}

// No node is fenced, so only the replicas know that they have no leader.
func TestOfflinePartitionsBetweenLiveNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newOfflineCluster(t, 3, 2)
		_, a, b := c.roles()
		want := c.with(a, b)
		c.Cut(a, b)
		time.Sleep(3 * offlineSession)
		c.requireOffline(want, 1, 2, 3)
		c.Heal()
		time.Sleep(2 * offlineSession)
		c.requireOffline(nil, 1, 2, 3)
	})
}

// A node that is cut off only from the controller is fenced, but still votes. It returns once the
// third node has become the controller.
func TestOnlinePartitionsWithFencedVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newOfflineCluster(t, 3, 2)
		time.Sleep(2 * offlineSession) // until the preferred replicas lead
		controller, a, b := c.roles()
		if c.Leader("t", c.with(a, b)[0]) == b {
			a, b = b, a
		}
		want := slices.DeleteFunc(c.with(b), func(p int32) bool { return c.Leader("t", p) == a })
		require.Less(t, len(want), len(c.with(b)))
		split := c.with(controller, b)
		c.Cut(controller, b)
		// The state lasts from the fencing until the cut link is found.
		offline := func(node int) int { return c.Node(node).Metrics().Cluster.OfflinePartitions }
		cut := time.Now()
		for time.Sleep(offlineSession); offline(controller) != len(want) || offline(a) != len(want); time.Sleep(50 * time.Millisecond) {
			require.Less(t, time.Since(cut), 3*offlineSession)
		}
		c.requireOffline(want, controller, a)
		time.Sleep(6 * offlineSession)
		c.requireOffline(split, 1, 2, 3)
	})
}

// A closing node is fenced before it transfers its leaderships.
func TestGracefulStopShowsNoOfflinePartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newOfflineCluster(t, 3, 3)
		time.Sleep(4 * offlineSession) // a transfer to a preferred replica that is closing would need an election
		controller, _, b := c.roles()
		c.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
		stopping, stopped := context.WithCancel(t.Context())
		go func() {
			defer stopped()
			c.Stop(b)
		}()
		defer func() { <-stopping.Done() }()
		time.Sleep(time.Microsecond) // a request that arrives in the very instant of the fencing does not wait
		for ; stopping.Err() == nil; time.Sleep(5 * time.Millisecond) {
			for _, p := range c.metadata(controller) {
				require.Positive(t, p.Leader)
			}
		}
	})
}

func TestGroupLagWithOfflinePartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newOfflineCluster(t, 3, 1), t.Context()
		controller, _, b := c.roles()
		l, offline := c.Node(controller), c.with(b)
		producer, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for p := range int32(6) {
			r := leat.Record{Topic: "t", Partition: p, Value: []byte("a")}
			_, err := producer.ProduceSync(ctx, r, r)
			require.NoError(t, err)
		}
		require.NoError(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		lags := func() (all []int64, err error) {
			list, err := l.GroupLag(ctx, "g")
			for _, p := range list {
				all = append(all, p.Lag)
			}
			return all, err
		}
		want := []int64{1, 2, 2, 2, 2, 2}
		got, err := lags()
		require.NoError(t, err)
		require.Equal(t, want, got, "partitions without a commit count")

		c.Kill(b)
		time.Sleep(2 * offlineSession)
		for _, p := range offline {
			want[p] = -1
		}
		got, err = lags()
		require.ErrorContains(t, err, `topic "t"`)
		require.Equal(t, want, got)
	})
}
