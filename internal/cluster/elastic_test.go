package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// settled waits until every shard has a leader and none is being reassigned.
func settled(t testing.TB, l *leat.Log) leat.ClusterInfo {
	t.Helper()
	var info leat.ClusterInfo
	require.Eventually(t, func() bool {
		var err error
		info, err = l.ClusterInfo(t.Context())
		require.NoError(t, err)
		return !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Moving || s.Leader == 0 })
	}, 60*time.Second, 50*time.Millisecond)
	return info
}

// produceSome produces n records, each containing its sequence number.
func produceSome(t testing.TB, p *leat.Producer, topic string, sent *int, n int) {
	t.Helper()
	for range n {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Value: fmt.Append(nil, *sent)})
		require.NoError(t, err)
		*sent++
	}
}

func TestJoinDrainRemove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var again outsiders
		c := replicationtest.NewCluster(t, 3, again.option())
		again.discover(t, c.Node(1))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		p, err := c.Node(2).NewProducer()
		require.NoError(t, err)
		sent := 0
		produceSome(t, p, "t", &sent, 100)
		four := c.AddNode()
		produceSome(t, p, "t", &sent, 100)
		require.Len(t, readAll(t, c.Node(four), "t", sent), sent, "the new node reads what it does not store")

		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		require.NoError(t, c.Node(2).DrainNode(ctx, 1))
		produceSome(t, p, "t", &sent, 100)
		require.NoError(t, c.Node(2).RemoveNode(ctx, 1))
		require.Eventually(t, func() bool {
			_, err := c.Node(1).Topics(ctx)
			return errors.Is(err, leat.ErrNodeRemoved)
		}, 10*time.Second, time.Millisecond)
		c.Stop(1)
		produceSome(t, p, "t", &sent, 100)
		info := settled(t, c.Node(2))
		require.Len(t, info.Nodes, 3)
		for _, s := range info.Shards {
			require.NotContains(t, s.Replicas, leat.ReplicaInfo{Node: 1, State: "voter"})
		}
		for id := 2; id <= 4; id++ {
			require.Len(t, readAll(t, c.Node(id), "t", sent), sent)
		}

		// A removed node is rejected permanently.
		one := again.node(func(cfg *replication.Config) {
			cfg.NodeID, cfg.Join, cfg.Insecure = 1, false, true
			cfg.RaftAddr, cfg.ClientAddr = cfg.Seeds[1], c.ClientAddrs()[0]
		})
		one.Dir = again.dir
		require.ErrorIs(t, openRefused(t, one), leat.ErrNodeRemoved)
		// So is its id, with an empty directory.
		delete(again.seeds, 1)
		require.ErrorContains(t, openRefused(t, again.node(func(cfg *replication.Config) { cfg.NodeID, cfg.Insecure = 1, true })), "node 1 was removed")
	})
}

func TestReplacesAWipedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		sent := 0
		produceSome(t, p, "t", &sent, 200)
		c.Stop(3)
		c.Wipe(3)
		c.Start(3)
		produceSome(t, p, "t", &sent, 200)
		awaitFactor(t, t.Context(), c.Node(3), 3) // node 3 votes in every shard again
		require.Len(t, readAll(t, c.Node(3), "t", sent), sent)
		for n := range int32(3) {
			require.Eventually(t, func() bool {
				_, err := c.partition(3, "t", n).Local()
				return err == nil
			}, 20*time.Second, 10*time.Millisecond)
		}
	})
}

func TestRollingRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		c.SlowAll(loadLink)
		var sent atomic.Int64
		for id := 1; id <= c.Len(); id++ {
			p, err := c.Node(id%3 + 1).NewProducer()
			require.NoError(t, err)
			stop := make(chan struct{})
			done := make(chan time.Duration)
			go func() {
				var worst time.Duration
				defer func() { done <- worst }()
				for last := time.Now(); ; {
					if _, err := p.ProduceSync(context.Background(), leat.Record{Topic: "t", Key: fmt.Append(nil, sent.Load()), Value: fmt.Append(nil, sent.Load())}); err != nil {
						t.Error(err)
						return
					}
					sent.Add(1)
					now := time.Now()
					worst, last = max(worst, now.Sub(last)), now
					select {
					case <-stop:
						return
					default:
					}
				}
			}()
			c.Restart(id)
			target := sent.Load() + 50 // run for a while with all three nodes
			require.Eventually(t, func() bool { return sent.Load() >= target || t.Failed() }, time.Minute, 10*time.Millisecond)
			close(stop)
			t.Logf("node %d restarted: longest pause %v", id, <-done)
			require.NoError(t, p.Close())
		}
		n := int(sent.Load())
		for id := 1; id <= c.Len(); id++ {
			require.Len(t, readAll(t, c.Node(id), "t", n), n)
		}
	})
}

func TestClusterOfFour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4)
		for id := 1; id <= c.Len(); id++ {
			_, err := c.Node(id).CreateTopic(t.Context(), fmt.Sprint("t", id), leat.TopicConfig{Partitions: 12})
			require.NoError(t, err)
		}
		info := settled(t, c.Node(4))
		require.Len(t, info.Shards[0].Replicas, 4)
		for _, r := range info.Shards[0].Replicas {
			require.Equal(t, "voter", r.State, "a voter is never demoted to learner")
		}
		p, err := c.Node(4).NewProducer()
		require.NoError(t, err)
		for id := 1; id <= c.Len(); id++ {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: fmt.Sprint("t", id), Value: []byte("v")})
			require.NoError(t, err)
		}
	})
}
