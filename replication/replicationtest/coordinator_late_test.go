package replicationtest

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// coordinated returns a cluster with a group, the ID of the group's coordinator, and a function
// that commits an offset through another node.
func coordinated(t *testing.T, options ...leattest.Option) (c *Cluster, at int, commit func(ctx context.Context, o leat.OffsetAndMetadata) error) {
	const group = "a"
	c = NewCluster(t, 3, options...)
	_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	set := func(ctx context.Context, l *leat.Log, o leat.OffsetAndMetadata) error {
		return l.SetGroupOffsets(ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: o})
	}
	require.NoError(t, set(t.Context(), c.Node(1), leat.OffsetAndMetadata{Offset: 1}))
	at = preferredCoordinator(t, c)
	_, err = c.Node(at).GroupOffsets(t.Context(), group) // waits until the coordinator has loaded
	require.NoError(t, err)
	other := c.Node(at%3 + 1)
	return c, at, func(ctx context.Context, o leat.OffsetAndMetadata) error { return set(ctx, other, o) }
}

// coordinatedPartition returns the __consumer_offsets partition of group a.
func coordinatedPartition(t *testing.T, c *Cluster) int32 {
	offsets, err := c.Node(1).Topic(t.Context(), "__consumer_offsets")
	require.NoError(t, err)
	return int32('a') % int32(offsets.NumPartitions()) // Kafka's group hash
}

// preferredCoordinator moves the coordinator of group a to its preferred replica, and returns that node.
func preferredCoordinator(t *testing.T, c *Cluster) int {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
	require.NoError(t, err)
	defer client.Close()
	partition := coordinatedPartition(t, c)
	metadata, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("__consumer_offsets")}}}).RequestWith(t.Context(), client)
	require.NoError(t, err)
	preferred := int(metadata.Topics[0].Partitions[partition].Replicas[0])

	req := kmsg.NewPtrElectLeadersRequest()
	req.Topics, req.TimeoutMillis = []kmsg.ElectLeadersRequestTopic{{Topic: "__consumer_offsets", Partitions: []int32{partition}}}, 1000
	require.Eventually(t, func() bool {
		// The response is not enough: a node that has just rejoined may still consider itself the leader.
		_, err := req.RequestWith(t.Context(), client)
		return err == nil && c.Leader("__consumer_offsets", partition) == preferred
	}, 30*time.Second, 10*time.Millisecond)
	return preferred
}

// holdingNetwork holds back the first write that contains mark, and all later writes on the same
// connection, until release is closed.
type holdingNetwork struct {
	seam.Network
	mark    string
	once    *base.WaitOnce
	release chan struct{}
}

// Dial implements seam.Network.
func (n holdingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &holdingConn{c, n}, nil
}

type holdingConn struct {
	net.Conn
	n holdingNetwork
}

func (c *holdingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(c.n.mark)) {
		c.n.once.Do(func() { <-c.n.release })
	}
	return c.Conn.Write(b)
}

// An abandoned commit may still be in flight. It must not be applied after the next commit and
// rewind the group.
func TestClusterLateCommitDoesNotRewindGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mark = "held up"
		once, release := new(base.WaitOnce), make(chan struct{})
		c, at, commit := coordinated(t, WithNodeConfig(func(_ int, cfg *leat.Config) {
			seam.Of(cfg).Network = holdingNetwork{seam.Of(cfg).Network, mark, once, release}
		}))
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		require.Error(t, commit(ctx, leat.OffsetAndMetadata{Offset: 5, Metadata: mark}))
		done := make(chan error, 1)
		go func() { done <- commit(t.Context(), leat.OffsetAndMetadata{Offset: 9}) }()
		select {
		case err := <-done: // the second commit overtook the first
			done <- err
		case <-time.After(500 * time.Millisecond):
		}
		close(release)
		require.NoError(t, <-done)
		for range 100 { // require.Never would leave its last check running
			time.Sleep(5 * time.Millisecond)
			if got, err := c.Node(at).GroupOffsets(t.Context(), "a"); err == nil {
				require.EqualValues(t, 9, got[leat.TopicPartition{Topic: "t"}].Offset)
			}
		}
	})
}

// A call to a coordinator that is isolated but not yet fenced is retried on the next coordinator.
func TestClusterCallRetriesOnNewCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, at, commit := coordinated(t, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: time.Minute}
		}))
		c.Isolate(at)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		require.NoError(t, commit(ctx, leat.OffsetAndMetadata{Offset: 9}))
	})
}

// A client commits to an unreachable coordinator, gives up, and continues with the next
// coordinator. The delayed requests reach the first node after it has become the coordinator again.
func TestClusterCommitsDelayedByNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, at, commit := coordinated(t)
		tp := leat.TopicPartition{Topic: "t"}
		stored, err := c.Node(at).Topic(t.Context(), tp.Topic)
		require.NoError(t, err)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.ClientID("c"))
		require.NoError(t, err)
		defer client.Close()
		req := func(offset int64) *kmsg.OffsetCommitRequest {
			p := kmsg.NewOffsetCommitRequestTopicPartition()
			p.Offset = offset
			topic := kmsg.NewOffsetCommitRequestTopic()
			topic.Topic, topic.TopicID, topic.Partitions = tp.Topic, stored.ID(), []kmsg.OffsetCommitRequestTopicPartition{p}
			r := kmsg.NewPtrOffsetCommitRequest()
			r.Group, r.Topics = "a", []kmsg.OffsetCommitRequestTopic{topic}
			return r
		}
		resp, err := client.Broker(at).Request(t.Context(), req(2))
		require.NoError(t, err)
		require.Zero(t, resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)

		// Commit from a client and through another node. Neither request reaches the coordinator.
		c.Isolate(at)
		short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err = client.Broker(at).Request(short, req(5))
		require.Error(t, err)
		_ = commit(short, leat.OffsetAndMetadata{Offset: 6}) // a new coordinator may already exist
		require.NoError(t, commit(t.Context(), leat.OffsetAndMetadata{Offset: 9}))

		// Heal the links between nodes first, and the client's link last.
		c.sim.Network().Cut(simcluster.ClientHost, simcluster.HostName(at))
		c.Rejoin(at)
		require.Equal(t, at, preferredCoordinator(t, c))
		got, err := c.Node(at).GroupOffsets(t.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 9, got[tp].Offset)
		c.sim.Network().Join(simcluster.ClientHost, simcluster.HostName(at))
		require.Never(t, func() bool {
			got, err := c.Node(at).GroupOffsets(t.Context(), "a")
			return err != nil || got[tp].Offset != 9
		}, time.Second, 5*time.Millisecond)

		// Live committers can continue.
		require.NoError(t, commit(t.Context(), leat.OffsetAndMetadata{Offset: 10}))
		resp, err = req(11).RequestWith(t.Context(), client)
		require.NoError(t, err)
		require.Zero(t, resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
		got, err = c.Node(at).GroupOffsets(t.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 11, got[tp].Offset)
	})
}

// A pooled connection stays usable when it is older than the coordinator's leadership. Only a request
// that undoes a commit of the previous coordinator has to be retried, once.
func TestClusterCommitOverConnectionOlderThanCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, at, commit := coordinated(t)
		dial := func() *kafkatest.Conn {
			raw, err := c.Dial(t.Context(), "tcp", c.ClientAddrs()[at-1])
			require.NoError(t, err)
			conn := kafkatest.Wrap(t, raw)
			require.NoError(t, conn.SetDeadline(time.Now().Add(3*time.Minute)))
			conn.RoundTrip(kmsg.NewPtrApiVersionsRequest())
			return conn
		}
		first, second, third := dial(), dial(), dial()
		c.Isolate(at)
		require.NoError(t, commit(t.Context(), leat.OffsetAndMetadata{Offset: 9}))
		c.Rejoin(at)
		require.Equal(t, at, preferredCoordinator(t, c))
		_, err := c.Node(at).GroupOffsets(t.Context(), "a") // waits until the coordinator has loaded
		require.NoError(t, err)

		commitOver := func(conn *kafkatest.Conn, offset int64) int16 {
			req := &kmsg.OffsetCommitRequest{Version: 2, Group: "a", Generation: -1,
				Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}}
			return conn.RoundTrip(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
		}
		require.Equal(t, kerr.CoordinatorNotAvailable.Code, commitOver(first, 3))
		require.Zero(t, commitOver(first, 3))
		require.Zero(t, commitOver(second, 2))
		deleted := third.RoundTrip(&kmsg.DeleteGroupsRequest{Groups: []string{"a"}}).(*kmsg.DeleteGroupsResponse)
		require.Zero(t, deleted.Groups[0].ErrorCode)
	})
}
