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
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestClusterBootstraps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		for id := 1; id <= c.Len(); id++ {
			info, err := c.Node(id).ClusterInfo(t.Context())
			require.NoError(t, err)
			require.Len(t, info.Nodes, 3)
		}
	})
}

func TestProducesAndConsumesOnEveryNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		const each = 300
		for id := 1; id <= c.Len(); id++ {
			p, err := c.Node(id).NewProducer()
			require.NoError(t, err)
			for n := range each {
				m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: fmt.Appendf(nil, "k%d", n), Value: fmt.Appendf(nil, "%d-%d", id, n)})
				require.NoError(t, err)
				require.GreaterOrEqual(t, m[0].Offset, leat.Offset(0))
			}
		}
		for id := 1; id <= c.Len(); id++ {
			seen := make(map[string]bool)
			for _, r := range readAll(t, c.Node(id), "t", 3*each) {
				require.False(t, seen[string(r.Value)])
				seen[string(r.Value)] = true
			}
			require.Len(t, seen, 3*each)
		}
	})
}

func TestFailsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		first := c.Leader("t", 0)
		p, err := c.Node(first%3 + 1).NewProducer()
		require.NoError(t, err)
		send := func(from, to int) {
			for n := from; n < to; n++ {
				m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: fmt.Appendf(nil, "%d", n)})
				require.NoError(t, err)
				require.Equal(t, leat.Offset(n), m[0].Offset)
			}
		}
		send(0, 100)
		c.Stop(first)
		send(100, 200)
		require.NotEqual(t, first, c.Leader("t", 0))
		c.Start(first)
		send(200, 300)
		for id := 1; id <= c.Len(); id++ {
			for n, r := range readAll(t, c.Node(id), "t", 300) {
				require.Equal(t, fmt.Sprint(n), string(r.Value))
			}
		}
	})
}

func TestGroupOnEveryNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		const n = 200
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for i := range n {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)})
			require.NoError(t, err)
		}
		var mu sync.Mutex
		seen := make(map[string]int)
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		onAll(c, func(_ int, l *leat.Log) error {
			g, err := l.JoinGroup(ctx, "g", []string{"t"})
			if err != nil {
				if ctx.Err() == nil { // otherwise the other members finished first
					t.Error(err)
				}
				return nil
			}
			defer g.Close()
			for {
				rs, err := g.Poll(ctx, 10)
				if err != nil {
					if ctx.Err() == nil {
						t.Error(err)
					}
					return nil
				}
				mu.Lock()
				for _, r := range rs {
					seen[string(r.Value)]++
					g.Mark(r)
				}
				if len(seen) == n {
					cancel()
				}
				mu.Unlock()
			}
		})
		require.Len(t, seen, n)
		for id := 1; id <= c.Len(); id++ {
			lag, err := c.Node(id).GroupLag(t.Context(), "g")
			require.NoError(t, err, id)
			for _, p := range lag {
				require.Zero(t, p.Lag, "%+v", p)
			}
		}
	})
}
