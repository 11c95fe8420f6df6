package degraded

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestCutLinkBlocksNoNode(t *testing.T) {
	for name, cut := range map[string]func(*linkedCluster, int, int){"both ways": (*linkedCluster).Cut, "one way": (*linkedCluster).CutOneWay} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				c.create("far", leat.TopicConfig{Spread: true})
				update := func(ctx context.Context, node, row int) error {
					return increment(ctx, c.Node(node), fmt.Sprint(row), leat.Record{Topic: "far"})
				}
				for node := 1; node <= 3; node++ {
					require.NoError(t, update(c.ctx, node, node))
				}
				a, _, _ := c.roles("rows")
				b := c.Leader("far", 0)
				require.NotEqual(t, a, b)
				third := 6 - a - b

				busy, stop := context.WithTimeout(c.ctx, 100*time.Millisecond)
				defer stop()
				for row := range 6 {
					c.tasks.Go(func() {
						for update(busy, row%3+1, row) == nil {
						}
					})
				}
				time.Sleep(50 * time.Millisecond)
				cut(c, a, b)
				t.Log("the rows were blocked for", c.within(15*time.Second, func(ctx context.Context) (err error) {
					for row := 0; row < 6 && err == nil; row++ {
						err = update(ctx, third, row)
					}
					return err
				}))

				time.Sleep(15 * time.Second)
				before := c.terms(third)
				for node := 1; node <= 3; node++ {
					c.within(time.Second, func(ctx context.Context) error { return update(ctx, node, 0) })
					time.Sleep(5 * time.Second)
				}
				require.Equal(t, before, c.terms(third))
				require.Contains(t, fmt.Sprint(c.Node(a).Alerts()), fmt.Sprintf("nodes %d and %d cannot reach each other", min(a, b), max(a, b)))

				c.Heal()
				time.Sleep(30 * time.Second)
				require.Equal(t, []int{a, b}, []int{c.Leader("rows", 0), c.Leader("far", 0)})
				require.Empty(t, c.Node(a).Alerts())
			})
		})
	}
}

func TestSlowLinkCountsAsCut(t *testing.T) {
	for _, roundTrip := range []time.Duration{400 * time.Millisecond, 1200 * time.Millisecond, 3 * time.Second} {
		t.Run(fmt.Sprint(roundTrip), func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				leader, second, third := c.roles("rows")
				c.Slow(leader, second, replicationtest.Link{Latency: roundTrip / 2})
				began := time.Now()
				for c.Node(third).Metrics().Cluster.PartitionLeaders == 0 {
					require.Less(t, time.Since(began), time.Minute)
					time.Sleep(100 * time.Millisecond)
				}
				t.Log("the leader moved after", time.Since(began))
				time.Sleep(time.Minute)
				for node := 1; node <= 3; node++ {
					c.within(roundTrip/2, func(ctx context.Context) error { return increment(ctx, c.Node(node), "k") })
				}
				require.Contains(t, fmt.Sprint(c.Node(third).Alerts()), fmt.Sprintf("nodes %d and %d cannot", min(leader, second), max(leader, second)))
			})
		})
	}
}

func TestSaturatedLinkIsNotCut(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("bulk", leat.TopicConfig{})
		leader, second, _ := c.roles("bulk")
		c.Slow(leader, second, replicationtest.Link{Latency: lan.Latency, BytesPerSecond: 64 << 10})
		value := make([]byte, 200_000)
		for range 15 {
			rand.Read(value)
			fixture.Produce(t, c.Node(leader), "bulk", 0, string(value))
			time.Sleep(time.Second)
			require.NotContains(t, fmt.Sprint(c.Node(leader).Alerts(), c.Node(second).Alerts()), "cannot reach each other")
		}
	})
}
