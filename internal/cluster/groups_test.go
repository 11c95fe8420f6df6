package cluster_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Marked offsets of a deleted topic are dropped, wherever the coordinator is, and the member
// continues.
func TestMarksOfADeletedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for _, name := range []string{"kept", "gone"} {
			_, err = c.Node(1).CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 3})
			require.NoError(t, err)
			for n := range int32(3) {
				_, err = p.ProduceSync(t.Context(), leat.Record{Topic: name, Value: []byte{byte(n)}})
				require.NoError(t, err)
			}
		}
		members := make(map[int]*leat.ConsumerGroup)
		for id := 1; id <= 3; id++ {
			g, err := c.Node(id).JoinGroup(t.Context(), fmt.Sprint("g", id), []string{"kept", "gone"}, leat.StartAt(leat.Earliest), leat.WithAutoCommit(time.Hour))
			require.NoError(t, err)
			defer g.Close()
			members[id] = g
			for n := 0; n < 6; {
				rs, err := g.Poll(t.Context(), 10)
				require.NoError(t, err)
				g.Mark(rs...)
				n += len(rs)
			}
		}
		gone, err := c.Node(1).Topic(t.Context(), "gone")
		require.NoError(t, err)
		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "gone"))
		for id := range members {
			require.Eventually(t, func() bool {
				_, err := c.Node(id).Topic(t.Context(), "gone")
				return errors.Is(err, leat.ErrUnknownTopic)
			}, 20*time.Second, time.Millisecond)
		}
		for id, g := range members {
			require.NoError(t, g.Commit(t.Context()))
			// This is the request of a member that has not seen the deletion yet.
			got, err := c.at(id).Groups(nil).FetchOffsets(t.Context(), coordinator.FetchRequest{Group: fmt.Sprint("g", id),
				Partitions: []coordinator.TopicPartitions{{Topic: "gone", ID: coordinator.TopicID(gone.ID()), Partitions: []int32{0}}}})
			require.NoError(t, err)
			require.Len(t, got, 1)
			require.Equal(t, base.NoOffset, got[0].Offset)
		}
	})
}

// Groups are listed while a dead node is not yet fenced, and without a quorum.
func TestGroupsWithDeadNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		const groups = 30
		for n := range groups {
			require.NoError(t, c.Node(1).SetGroupOffsets(t.Context(), fmt.Sprintf("g%02d", n), map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		}
		c.Kill(3)
		for id := 1; id <= 2; id++ {
			began := time.Now()
			list, err := c.Node(id).Groups(t.Context())
			require.NoError(t, err, "after %v", time.Since(began))
			require.Len(t, list, groups)
		}
		c.Kill(2)
		began := time.Now()
		list, err := c.Node(1).Groups(t.Context())
		require.ErrorIs(t, err, leat.ErrGroupNotAvailable)
		require.ErrorContains(t, err, "of __consumer_offsets")
		require.LessOrEqual(t, len(list), groups)
		require.Less(t, time.Since(began), 10*time.Second)
	})
}

// A member's session timeout reaches a coordinator on any node.
func TestSessionTimeoutOfRemoteMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for id := 1; id <= 3; id++ {
			_, err := c.Node(id).JoinGroup(t.Context(), "g", []string{"t"}, leat.WithSessionTimeout(10*time.Second))
			require.NoError(t, err)
		}
		time.Sleep(7 * time.Second) // a coordinator that has moved learns the timeouts from heartbeats
		group, err := c.Node(1).DescribeGroup(t.Context(), "g")
		require.NoError(t, err)
		require.Len(t, group.Members, 3)
		for _, m := range group.Members {
			require.Equal(t, 10*time.Second, m.SessionTimeout)
		}
	})
}
