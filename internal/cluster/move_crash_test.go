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
				c.SlowAll(leattest.Link{Latency: time.Millisecond})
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
