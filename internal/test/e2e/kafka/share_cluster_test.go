package kafka

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Accepted records stay finished when their leader dies, and the others are delivered again.
func TestShareGroupInCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))
		x := &shareTest{T: t, log: cluster.Node(1), dial: cluster.Dial}
		x.createQueue(leat.TopicConfig{})
		leader := cluster.Leader("t", 0)
		follower := leader%3 + 1
		x.log, x.addr = cluster.Node(follower), cluster.ClientAddrs()[leader-1]
		x.produce(0, "a", "b", "c")
		m := x.member("m")
		require.Equal(x, "a#1 b#1 c#1", m.fetch(m.request(10, 0)))
		require.Empty(x, m.fetch(m.acknowledging(0, 1, 1, kgo.AckAccept)))

		// The records are not available at a follower, or at a leader that has lost its quorum.
		x.addr = cluster.ClientAddrs()[follower-1]
		stray := x.member("stray")
		resp := stray.RoundTrip(stray.request(10, 0)).(*kmsg.ShareFetchResponse)
		require.Equal(x, "partition error 6", summarize(x, resp))
		require.EqualValues(x, leader, resp.Topics[0].Partitions[0].CurrentLeader.LeaderID)
		require.Equal(x, cluster.ClientAddrs()[leader-1], fmt.Sprint(resp.NodeEndpoints[0].Host, ":", resp.NodeEndpoints[0].Port))
		cluster.CutOneWay(leader, follower)
		cluster.CutOneWay(leader, follower%3+1)
		require.Equal(x, "partition error 6 ack error 6", m.fetch(m.acknowledging(10, 0, 0, kgo.AckAccept)))
		cluster.Kill(leader)

		c := x.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("g"))
		var got []string
		for len(got) < 2 {
			fetches := c.PollFetches(kafkatest.Context(t))
			require.NotErrorIs(x, fetches.Err0(), context.DeadlineExceeded)
			for r := range fetches.RecordsAll() {
				got = append(got, fmt.Sprintf("%s#%d", r.Value, r.DeliveryCount()))
				r.Ack(kgo.AckAccept)
			}
		}
		require.Equal(x, []string{"a#1", "c#1"}, got)
		require.NoError(x, c.FlushAcks(x.Context()))
		c.Close()
		require.Zero(x, x.counts())
	})
}

// A client repeats a failed request at once, so one that cannot be sent to another leader waits.
func TestShareFetchWithoutQuorumWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 1 }))
		x := &shareTest{T: t, log: cluster.Node(1), dial: cluster.Dial}
		x.createQueue(leat.TopicConfig{})
		leader := cluster.Leader("t", 0)
		x.addr = cluster.ClientAddrs()[leader-1]
		m := x.member("m")
		m.Send(m.request(10, 0))
		synctest.Wait()
		cluster.Kill(leader%3 + 1)
		cluster.Kill((leader+1)%3 + 1)
		began := time.Now()
		require.Equal(x, "partition error 6", m.receive())
		require.Less(x, time.Since(began), 30*time.Second, "a long poll ends early")
		for _, m := range []*shareMember{m, m, x.member("new")} {
			began := time.Now()
			require.Equal(x, "partition error 6", m.fetch(m.request(10, 0)))
			require.InDelta(x, 0.5, time.Since(began).Seconds(), 0.1)
		}
	})
}
