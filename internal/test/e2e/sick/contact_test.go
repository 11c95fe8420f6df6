package sick

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// The leader follows other shards, whose load exceeds its links. Its own messages still arrive in time, so Raft keeps it.
func TestLeaderBehindCongestedLinksIsReplaced(t *testing.T) {
	for _, links := range []int{1, 2} {
		t.Run(fmt.Sprint("links=", links), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 3, Spread: true})
				require.NoError(t, err)
				time.Sleep(5 * time.Second)
				defer c.SlowAll(leattest.Link{})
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
					c.Slow(c.leader, from, leattest.Link{Latency: time.Millisecond, BytesPerSecond: 16_000})
				}
				began := time.Now()
				time.Sleep(5 * time.Second)
				c.await(time.Minute, "fast updates", func() bool { return c.update(c.second) < 100*time.Millisecond })
				t.Log("updates are normal after", time.Since(began))
				require.NotEqual(t, c.leader, c.Leader("rows", 0))
			})
		})
	}
}

func TestPartitionsLeaveANodeWithPoorContact(t *testing.T) {
	for name, link := range map[string]leattest.Link{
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

				c.Slow(c.third, c.leader, leattest.Link{})
				c.Slow(c.third, c.second, leattest.Link{})
				c.await(5*time.Minute, "the return", func() bool { return c.alerts(c.second) == "" })
			})
		})
	}
}
