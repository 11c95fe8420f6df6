package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// awaitPreferred waits until all nodes see every shard led by its preferred leader. Before that,
// leadership may move on its own.
func awaitPreferred(t *testing.T, c *replicationtest.Cluster) (shards []leat.ShardInfo) {
	t.Helper()
	require.Eventually(t, func() bool {
		for id := 1; id <= c.Len(); id++ {
			info, err := c.Node(id).ClusterInfo(t.Context())
			require.NoError(t, err)
			shards = info.Shards
			for _, s := range shards {
				if s.Kind != "metadata" && s.Leader != s.Preferred {
					return false
				}
			}
		}
		return true
	}, time.Minute, 5*time.Millisecond)
	return shards
}

// A restarted node regains the leadership of the shards that prefer it.
func TestLeadershipReturnsToRestartedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 12}) // creates all shards
		require.NoError(t, err)
		before := awaitPreferred(t, c)
		const lost = 2
		ledBy := func(shards []leat.ShardInfo) (led []uint64) {
			for _, s := range shards {
				if s.Kind != "metadata" && s.Leader == lost {
					led = append(led, s.ID)
				}
			}
			return led
		}
		require.NotEmpty(t, ledBy(before))

		c.Crash(100, lost)
		require.Eventually(t, func() bool {
			info, err := c.Node(1).ClusterInfo(t.Context())
			require.NoError(t, err)
			for _, s := range info.Shards {
				if s.Leader == 0 || s.Leader == lost {
					return false
				}
			}
			return true
		}, 30*time.Second, 5*time.Millisecond)
		c.Start(lost)
		require.Equal(t, ledBy(before), ledBy(awaitPreferred(t, c)))
	})
}

// groupMember consumes in a group until ctx ends, and sends each value once it is committed. The
// test fails if the member is evicted.
type groupMember func(ctx context.Context, t *testing.T, c *replicationtest.Cluster, node int, group string, got chan<- string)

func ownMember(ctx context.Context, t *testing.T, c *replicationtest.Cluster, node int, group string, got chan<- string) {
	g, err := c.Node(node).JoinGroup(ctx, group, []string{"t"}, leat.WithAutoCommit(0),
		leat.OnLost(func(_ context.Context, tps []leat.TopicPartition) {
			t.Errorf("the member on node %d has lost %v", node, tps)
		}))
	if err != nil {
		t.Error(err)
		return
	}
	defer g.Close()
	for ctx.Err() == nil {
		rs, err := g.Poll(ctx, 0)
		if err == nil {
			g.Mark(rs...)
			err = g.Commit(ctx)
		}
		if err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
		for _, r := range rs {
			got <- string(r.Value)
		}
	}
}

func classicMember(ctx context.Context, t *testing.T, c *replicationtest.Cluster, node int, group string, got chan<- string) {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if c.Node(slices.Index(c.ClientAddrs(), addr)+1) == nil {
			// A timeout, without the wait. franz-go does not retry a FindCoordinator request whose
			// connection is refused, and leaves the group if that happens twice in a row.
			return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ETIMEDOUT)}
		}
		return c.Dial(ctx, network, addr)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(dial), kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"),
		kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.FetchMaxWait(250*time.Millisecond), kgo.RequestTimeoutOverhead(500*time.Millisecond), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, tps map[string][]int32) {
			if ctx.Err() == nil { // otherwise the member is leaving
				t.Errorf("the member beside node %d has lost %v", node, tps)
			}
		}))
	if err != nil {
		t.Error(err)
		return
	}
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		err := fetches.Err()
		if err == nil {
			err = commitFetches(ctx, client, group, fetches)
		}
		if err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
		for _, r := range fetches.Records() {
			got <- string(r.Value)
		}
	}
}

// commitFetches commits like kgo.Client.CommitRecords, which holds a sync.RWMutex during the request.
// A rejoin that waited for that mutex would stop the virtual clock.
func commitFetches(ctx context.Context, client *kgo.Client, group string, fetches kgo.Fetches) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.MemberID, req.Generation = client.GroupMetadata()
	fetches.EachTopic(func(fetched kgo.FetchTopic) {
		topic := kmsg.OffsetCommitRequestTopic{Topic: fetched.Topic, TopicID: fetched.TopicID}
		for _, p := range fetched.Partitions {
			if len(p.Records) > 0 {
				last := p.Records[len(p.Records)-1]
				topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p.Partition, Offset: last.Offset + 1, LeaderEpoch: last.LeaderEpoch})
			}
		}
		if len(topic.Partitions) > 0 {
			req.Topics = append(req.Topics, topic)
		}
	})
	if len(req.Topics) == 0 {
		return nil
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}

// A group's coordinator dies while its members run on other nodes. The next coordinator knows the
// members and their offsets, and there is no rebalance.
func TestCoordinatorFailover(t *testing.T) {
	t.Parallel()
	for name, member := range map[string]groupMember{"own": ownMember, "classic": classicMember} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				testTakeover(t, member)
			})
		})
	}
}

func testTakeover(t *testing.T, member groupMember) {
	const group, partitions = "g", 4
	c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Groups = leat.GroupsConfig{OffsetsPartitions: 2, HeartbeatInterval: 100 * time.Millisecond, InitialRebalanceDelay: -1}
	}))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: partitions})
	require.NoError(t, err)
	// The first offset commit creates the group, and with it the coordinator.
	require.NoError(t, c.Node(1).SetGroupOffsets(ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
	awaitPreferred(t, c)
	const coordinated = 'g' % 2 // Kafka's hash for the group's partition
	lost := c.Leader("__consumer_offsets", coordinated)
	alive := []int{lost%3 + 1, (lost+1)%3 + 1}

	got := make(chan string, 100)
	polling, stop := context.WithCancel(ctx)
	var members sync.WaitGroup
	defer members.Wait()
	defer stop()
	for _, node := range alive {
		members.Go(func() { member(polling, t, c, node, group, got) })
	}
	var before leat.GroupDescription
	require.Eventually(t, func() bool {
		before, err = c.Node(lost).DescribeGroup(ctx, group)
		require.NoError(t, err)
		return before.State == leat.GroupStable && len(before.Members) == 2 &&
			len(before.Members[0].Assigned) == 2 && len(before.Members[1].Assigned) == 2
	}, 30*time.Second, 5*time.Millisecond)
	p, err := c.Node(alive[0]).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	pass := func(round string, first int32) {
		t.Helper()
		var want, read []string
		for n := range first {
			want = append(want, fmt.Sprint(round, n))
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: []byte(want[n])})
			require.NoError(t, err)
		}
		for range want {
			select {
			case value := <-got:
				read = append(read, value)
			case <-ctx.Done():
				require.Fail(t, "the members do not read on", "read %v of %v", read, want)
			}
		}
		require.ElementsMatch(t, want, read)
	}
	pass("before", partitions)
	testDescribedElsewhere(t, c.Node(alive[0]), before)

	c.Crash(100, lost)
	pass("after", partitions-1)
	next := c.Node(c.Leader("__consumer_offsets", coordinated))
	after, err := next.DescribeGroup(ctx, group)
	require.NoError(t, err)
	require.Equal(t, before, after)
	offsets, err := next.GroupOffsets(ctx, group)
	require.NoError(t, err)
	for n := range int32(partitions) {
		want := leat.Offset(2)
		if n == partitions-1 {
			want = 1 // committed by the dead coordinator
		}
		require.Equal(t, want, offsets[leat.TopicPartition{Topic: "t", Partition: n}].Offset, "partition %d", n)
	}
}

// testDescribedElsewhere checks that a node other than the coordinator reports the group's
// assignments.
func testDescribedElsewhere(t *testing.T, l *leat.Log, at leat.GroupDescription) {
	t.Helper()
	d, err := l.DescribeGroup(t.Context(), at.Group)
	require.NoError(t, err)
	require.Equal(t, at.OffsetsPartition, d.OffsetsPartition)
	require.Len(t, d.Members, len(at.Members))
	reads := make(map[leat.TopicPartition]string)
	for i, m := range at.Members {
		require.Equal(t, m.ID, d.Members[i].ID)
		require.Equal(t, m.Topics, d.Members[i].Topics)
		require.Equal(t, m.Assigned, d.Members[i].Assigned)
		for _, tp := range m.Assigned {
			reads[tp] = m.ID
		}
	}
	lag, err := l.GroupLag(t.Context(), at.Group)
	require.NoError(t, err)
	require.Len(t, lag, len(reads))
	for _, p := range lag {
		require.Equal(t, reads[p.TopicPartition], p.Member, "%v", p.TopicPartition)
	}
}

// Another node commits continuously while the group's coordinator restarts.
func TestCommitsWhileCoordinatorMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		tp := leat.TopicPartition{Topic: "t"}
		require.NoError(t, c.Node(1).SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {}}))
		at, err := c.at(1).CoordinatorOf(t.Context(), "g")
		require.NoError(t, err)
		via := c.Node(int(at)%3 + 1) // another node
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() {
			for n := leat.Offset(1); ; n++ {
				ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
				err := via.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: n}})
				var got map[leat.TopicPartition]leat.OffsetAndMetadata
				if err == nil {
					got, err = via.GroupOffsets(ctx, "g")
				}
				cancel()
				if err == nil && got[tp].Offset != n {
					err = fmt.Errorf("committed %d, then read %d", n, got[tp].Offset)
				}
				if err != nil {
					done <- err
					return
				}
				select {
				case <-stop:
					done <- nil
					return
				case <-time.After(5 * time.Millisecond):
				}
			}
		}()
		c.Restart(int(at))
		close(stop)
		require.NoError(t, <-done)
	})
}
