package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/replication"
)

// withSilent returns c with nodes that accept the command's connections but never respond, as a starting
// node does.
func (c memoryCluster) withSilent(nodes ...int) memoryCluster {
	c.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if slices.ContainsFunc(nodes, func(n int) bool { return strings.HasPrefix(addr, fmt.Sprintf("node%d:", n)) }) {
			conn, _ := net.Pipe()
			return conn, nil
		}
		return c.Dial(ctx, network, addr)
	}
	return c
}

// partial runs a command that must print a result and fail.
func partial[T any](c memoryCluster, args ...string) (T, string) {
	c.t.Helper()
	r := c.run("", append(args, "--json")...)
	require.Equal(c.t, exitFailed, r.status, "leat %q: %s", args, r.stdout)
	require.NotEmpty(c.t, r.stdout, "leat %q: %s", args, r.stderr)
	return parse[T](c.t, r.stdout), r.stderr
}

func (c memoryCluster) backUp() error {
	a := c.app("", new(strings.Builder), new(strings.Builder))
	a.client.brokers, a.client.timeout = c.ClientAddrs()[:1], defaultTimeout
	_, err := a.backUp(c.t.Context(), db.NewMemFS(), "backup", false, nil)
	return err
}

// Topic t has one partition on each node, and the coordinators survive the loss of a node.
func TestDiagnosticsWithOfflinePartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).ReplicationFactor, replication.ConfigOf(cfg.Cluster).DisableBalancing, cfg.Groups.OffsetsPartitions = 3, true, 1
		})
		ctx, l := t.Context(), c.Node(1)
		c.must("", "topic", "create", "t", "-p", "3", "-r", "1")
		w, err := l.NewWorker(ctx, "q", []string{"t"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		time.Sleep(5 * time.Second) // until the preferred replicas lead
		lost, victim := -1, 3
		if c.Leader("__consumer_offsets", 0) == victim {
			victim = 2
		}
		for p := range 3 {
			c.must("a\nb\n", "produce", "t", "-p", fmt.Sprint(p))
			if c.Leader("t", int32(p)) == victim {
				lost = p
			}
		}
		committed := leat.TopicPartition{Topic: "t", Partition: int32(lost+1) % 3}
		require.NoError(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{committed: {Offset: 1}}))
		require.Regexp(t, `(?s), lag 5, .*\n2 partitions have no committed offset`, c.must("", "group", "describe", "g"))

		require.NotEqual(t, victim, c.Leader("__consumer_offsets", 0))
		check := func(c memoryCluster) {
			topics, stderr := partial[[]describedTopic](c, "topic", "describe", "t")
			require.Contains(t, stderr, fmt.Sprintf(`topic "t" partition %d`, lost))
			require.NotEmpty(t, topics[0].Configs)
			for _, p := range topics[0].Partitions {
				require.Equal(t, int(p.Partition) == lost, p.HighWatermark != 2, "%+v", p)
			}
			groups, _ := partial[[]describedGroup](c, "group", "describe", "g")
			require.EqualValues(t, 3, groups[0].Lag)
			require.Equal(t, 1, groups[0].LagUnknown)
		}
		t.Log("the node is not fenced, but does not respond to the command")
		check(c.withSilent(victim))
		groups, stderr := partial[[]listedGroup](c.withSilent(victim), "group", "list")
		require.Contains(t, groups, listedGroup{"g", "Empty", "", groups[0].Coordinator})
		require.Contains(t, stderr, fmt.Sprint("broker ", victim))

		t.Log("the node is fenced")
		c.Kill(victim)
		time.Sleep(5 * time.Second)
		check(c)
		for _, args := range [][]string{{"queue", "list"}, {"queue", "describe", "q"}} {
			queues, stderr := partial[[]adminclient.Queue](c, args...)
			require.Contains(t, stderr, fmt.Sprintf(`topic "t" partition %d`, lost))
			require.EqualValues(t, -1, queues[0].Depth)
			require.EqualValues(t, 2, queues[0].Partitions[committed.Partition].Depth)
		}

		t.Log("the node returns with an empty disk")
		c.Wipe(victim)
		c.Start(victim)
		s, stderr := partial[clusterStatus](c, "cluster", "status")
		require.Equal(t, []unhealthyPartition{{"t", int32(lost), -1, []int32{int32(victim)}, []int32{}}}, s.WithoutLeader)
		require.Contains(t, stderr, "1 partitions have no leader")
		require.ErrorContains(t, c.backUp(), fmt.Sprintf(`topic "t" partition %d`, lost))
	})
}

func TestClusterStatusWithStartingNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.must("", "topic", "create", "t", "-p", "3", "-r", "3")
		c.Kill(2, 3)
		time.Sleep(5 * time.Second)
		for range 4 { // the client chooses brokers at random
			s, _ := partial[clusterStatus](c.withSilent(2, 3), "cluster", "status", "--brokers", "node2:9092,node3:9092")
			require.False(t, s.Quorum)
			require.Len(t, s.WithoutLeader, 3)
		}
	})
}

func TestGroupDescribeWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).ReplicationFactor, cfg.Groups.OffsetsPartitions = 3, 3
		})
		c.must("a\n", "produce", "t", "--create")
		groups := []string{"a", "b", "c"} // one in each partition of the offsets topic
		for _, g := range groups {
			require.NoError(t, c.Node(1).SetGroupOffsets(t.Context(), g, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		}
		c.Kill(2, 3)
		for _, c := range []memoryCluster{c, c.withSilent(2, 3)} {
			for _, g := range groups {
				require.Regexp(t, `\nhint: .*quorum`, c.fail("group", "describe", g))
			}
		}
	})
}

// The command starts before the node is fenced.
func TestBackupWaitsForDeadBrokerToBeFenced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).ReplicationFactor, replication.ConfigOf(cfg.Cluster).HeartbeatInterval, replication.ConfigOf(cfg.Cluster).SessionTimeout = 3, 0, 0
		})
		c.must("a\n", "produce", "t", "--create")
		c.Kill(3)
		require.NoError(t, c.withSilent(3).backUp())
	})
}

func TestClusterStatusCountsHiddenPartitions(t *testing.T) {
	t.Parallel()
	root := []string{"--user", "root", "--password-file", passwordFile(t, "secret")}
	monitor := []string{"cluster", "status", "--user", "monitor", root[2], root[3]}
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).Kafka = []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}})}
		})
		c.must("", append([]string{"topic", "create", "t", "-p", "3", "-r", "3"}, root...)...)
		c.must("secret\n", append([]string{"user", "set", "monitor"}, root...)...)
		time.Sleep(time.Second) // until every node has applied the change
		s, _ := partial[clusterStatus](c, monitor...)
		require.Nil(t, s.Hidden, "the user has no ACL on the cluster")
		c.must("", append([]string{"acl", "allow", "monitor", "describe,describe-configs", "cluster"}, root...)...)
		time.Sleep(time.Second)
		require.Contains(t, c.must("", monitor...), "3 more partitions are hidden")
		c.Stop(3)
		s, _ = partial[clusterStatus](c, monitor...)
		require.Equal(t, &wire.HiddenPartitions{Partitions: 3, UnderReplicated: 3}, s.Hidden)
		require.Len(t, s.Unknown, 1)
	})
}
