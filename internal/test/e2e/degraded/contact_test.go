package degraded

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The leader follows other shards, whose load exceeds its links. Its own messages still arrive in time, so Raft keeps it.
func TestLeaderBehindCongestedLinksIsReplaced(t *testing.T) {
	for _, links := range []int{1, 2} {
		t.Run(fmt.Sprint("links=", links), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 3, Spread: true})
				require.NoError(t, err)
				time.Sleep(5 * time.Second)
				defer c.SlowAll(replicationtest.Link{})
				for partition := range int32(3) {
					from := c.Leader("spread", partition)
					if !slices.Contains([]int{c.second, c.third}[:links], from) {
						continue
					}
					p, err := c.Node(from).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
					require.NoError(t, err)
					c.repeat(100*time.Millisecond, func() {
						r := leat.Record{Topic: "spread", Partition: partition, Value: make([]byte, 2000)}
						rand.Read(r.Value)
						p.Produce(c.ctx, r, func(leat.RecordMetadata, error) {}) // the last one is canceled
					})
					c.Slow(c.leader, from, replicationtest.Link{Latency: time.Millisecond, BytesPerSecond: 16_000})
				}
				began := time.Now()
				time.Sleep(5 * time.Second)
				c.await(time.Minute, "fast updates", func() bool { return c.update(c.second) < 100*time.Millisecond })
				t.Log("updates are normal after", time.Since(began))
				require.Less(t, time.Since(began), 30*time.Second)
				require.NotEqual(t, c.leader, c.Leader("rows", 0))
			})
		})
	}
}

func TestLateNodeTakesNoLocks(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l := c.Node(c.third)
		_, err := l.CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 3, Spread: true}) // Raft uses every link
		require.NoError(t, err)
		rows, err := l.Table(c.ctx, "rows")
		require.NoError(t, err)
		w, err := l.NewWorker(c.ctx, "q", []string{"in"})
		require.NoError(t, err)
		acrossShards := func() error {
			return l.Update(c.ctx, func(tx *leat.Tx) (err error) {
				for key := range 9 {
					err = errors.Join(err, tx.Produce(leat.Record{Topic: "spread", Key: []byte{byte(key)}}))
				}
				return errors.Join(err, tx.Put(rows, []byte("k"), []byte("late")))
			})
		}
		time.Sleep(5 * time.Second)
		require.NoError(t, acrossShards()) // opens the connections
		for _, peer := range []int{c.leader, c.second} {
			c.Slow(c.third, peer, replicationtest.Link{Latency: 1100 * time.Millisecond})
		}
		c.await(time.Minute, "the verdict", func() bool { return strings.Contains(c.alerts(c.second), "is sick") })
		time.Sleep(10 * time.Second)

		fixture.Produce(t, c.Node(c.second), "in", 0, "first")
		other, err := c.Node(c.second).NewWorker(c.ctx, "q", []string{"in"})
		require.NoError(t, err)
		jobs, err := other.Take(c.ctx, 1)
		require.NoError(t, err)
		require.NoError(t, errors.Join(other.Finish(c.ctx, nil, jobs...), other.Close()))

		var done atomic.Int32
		c.tasks.Go(func() {
			for acrossShards() != nil && c.ctx.Err() == nil { // an Update gives up after two minutes
			}
			done.Add(1)
		})
		fixture.Produce(t, c.Node(c.second), "in", 0, "job")
		c.tasks.Go(func() {
			_, err := w.Take(c.ctx, 1)
			assert.NoError(t, err)
			done.Add(1)
		})
		for range 40 {
			time.Sleep(time.Second)
			require.Less(t, c.update(c.second), time.Second)
		}
		require.Zero(t, done.Load())
		require.Equal(t, 1, c.Node(c.leader).Metrics().Cluster.ShunnedNodes)
		require.Zero(t, l.Metrics().Cluster.ShunnedNodes)
		c.Fast()
		c.await(2*time.Minute, "the update and the job", func() bool { return done.Load() == 2 })
	})
}

func TestPartitionsLeaveANodeWithPoorContact(t *testing.T) {
	for name, link := range map[string]replicationtest.Link{
		"breaking": {Latency: time.Millisecond, BreakChance: 0.1},
		"late":     {Latency: 1100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 3, Spread: true}) // Raft uses every link
				require.NoError(t, err)
				c.cutOff = c.third
				handled := c.process(c.third, c.second)
				c.Slow(c.third, c.leader, link)
				c.Slow(c.third, c.second, link)
				sick := fmt.Sprintf("node %d is sick", c.third)
				t.Log("sick after", c.await(time.Minute, "the verdict", func() bool { return strings.Contains(c.alerts(c.second), sick) }), c.alerts(c.second))
				t.Log("moved after", c.await(time.Minute, "the move", func() bool { return c.pass(c.second, handled) == c.second }))

				c.Slow(c.third, c.leader, replicationtest.Link{})
				c.Slow(c.third, c.second, replicationtest.Link{})
				c.await(5*time.Minute, "the return", func() bool { return c.alerts(c.second) == "" })
			})
		})
	}
}
