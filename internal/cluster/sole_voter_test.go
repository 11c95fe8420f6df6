package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The new replica loses power while it removes the old one.
func TestOnlyReplicaSurvivesACrashDuringItsMove(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{8 * time.Millisecond, 16 * time.Millisecond, 80 * time.Millisecond} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, leattest.WithoutLeakCheck())
				var draining sync.WaitGroup
				defer draining.Wait()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{ReplicationFactor: 1})
				require.NoError(t, err)
				from := c.Leader("t", 0)
				l := c.Node(from)
				p, err := l.NewProducer()
				require.NoError(t, err)
				_, err = p.ProduceSync(ctx, leat.Record{Topic: "t"})
				require.NoError(t, err)
				c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
				for node := 1; node <= 3; node++ {
					c.SlowDisk(node, 4*time.Millisecond)
					defer c.RepairDisk(node)
				}
				draining.Go(func() { _ = l.DrainNode(ctx, uint64(from)) }) // the shards with three replicas cannot move
				to := 0
				for ; to == 0; time.Sleep(time.Millisecond) {
					require.NoError(t, ctx.Err())
					for s := range c.at(from).Core.Machine.Image().Shards() {
						for i, r := range s.Replicas {
							if len(s.Replicas) == 2 && r.State == raftmeta.ReplicaLeaving {
								to = int(s.Replicas[1-i].Node)
							}
						}
					}
				}
				time.Sleep(delay)
				c.Crash(0, to)
				time.Sleep(time.Second)
				c.RepairDisk(to)
				c.Start(to)
				written, err := p.ProduceSync(ctx, leat.Record{Topic: "t"})
				require.NoError(t, err)
				require.EqualValues(t, 1, written[0].Offset)
			})
		})
	}
}

// The only voter is killed before it has saved an entry that it has committed.
func TestLearnerFollowsASoleVoterThatCrashed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithoutLeakCheck())
		var tasks sync.WaitGroup
		defer tasks.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{ReplicationFactor: 1})
		require.NoError(t, err)
		from := c.Leader("t", 0)
		l := c.Node(from%3 + 1)
		p, err := l.NewProducer()
		require.NoError(t, err)
		produce := func() error {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t"})
			return err
		}
		require.NoError(t, produce())
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
		require.NoError(t, c.at(from).SetReplicationFactor(ctx, "t", 2))
		shard := c.at(from).Core.Shards.Get(c.at(from).Core.Machine.Image().Topic("t").Partitions[0].Shard)
		for learners := 0; learners == 0; time.Sleep(time.Millisecond) {
			m, err := shard.Raft.Membership(ctx)
			require.NoError(t, err)
			learners = len(m.NonVoting)
		}
		for range 10 { // the learner catches up
			require.NoError(t, produce())
		}
		c.SlowDisk(from, time.Second)
		retried := make(chan error, 1)
		tasks.Go(func() { retried <- produce() })
		time.Sleep(50 * time.Millisecond)
		c.Crash(100, from)
		c.RepairDisk(from)
		c.Start(from)
		require.NoError(t, <-retried)
		time.Sleep(5 * time.Second)
		require.NoError(t, produce())
	})
}

func TestOneOfTwoNodesRemovesItselfAndStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		l := c.Node(c.AddNode())
		time.Sleep(5 * time.Second) // it becomes a voter
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
		require.NoError(t, l.DrainNode(ctx, 2))
		require.NoError(t, l.RemoveNode(ctx, 2))
		c.Stop(2)
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
	})
}
