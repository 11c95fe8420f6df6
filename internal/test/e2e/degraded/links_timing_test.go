package degraded

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestSaturatedLinksCauseNoElection(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("bulk", leat.TopicConfig{Spread: true})
		leader, second, _ := c.roles("bulk")
		rate, records := testenv.Size(1_250_000, 12_500_000), testenv.Size(3, 100)
		c.SlowAll(replicationtest.Link{Latency: lan.Latency, BytesPerSecond: rate})
		value := make([]byte, 100_000)
		rand.Read(value)
		before, began := c.terms(second), time.Now()
		var stored atomic.Int64
		for range 16 {
			p, err := c.Node(leader).NewProducer()
			require.NoError(t, err)
			c.tasks.Go(func() {
				for range records {
					p.Produce(c.ctx, leat.Record{Topic: "bulk", Value: value}, func(_ leat.RecordMetadata, err error) {
						assert.NoError(t, err)
						stored.Add(1)
					})
				}
			})
		}
		var longest time.Duration
		for ; int(stored.Load()) < 16*records; time.Sleep(100 * time.Millisecond) {
			longest = max(longest, c.within(2*time.Second, func(ctx context.Context) error { return increment(ctx, c.Node(leader), "k") }))
		}
		ideal := time.Duration(16*records*len(value)) * time.Second / time.Duration(rate)
		t.Logf("the load took %v, of which the link needs %v; the longest Update took %v", time.Since(began), ideal, longest)
		require.Equal(t, before, c.terms(second))
		require.Less(t, time.Since(began), 2*ideal)
	})
}

const slowSync = 700 * time.Millisecond

// commit runs updates on a node, and returns the duration of the longest.
func (c *linkedCluster) commit(node, updates int, bound time.Duration) (longest time.Duration) {
	c.t.Helper()
	for range updates {
		longest = max(longest, c.within(bound, func(ctx context.Context) error { return increment(ctx, c.Node(node), "k") }))
	}
	return longest
}

func TestSlowDisksKeepTheirLeaders(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("load", leat.TopicConfig{Partitions: 3})
		_, second, _ := c.roles("rows")
		c.commit(second, 1, time.Minute)
		c.roles("rows")
		before := c.terms(second)
		for node := 1; node <= 3; node++ {
			c.SlowDisk(node, slowSync)
		}
		for i := range 9 { // keeps the disks busy
			p, err := c.Node(i%3 + 1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
			require.NoError(t, err)
			c.tasks.Go(func() {
				for ; err == nil; time.Sleep(time.Duration(i) * 130 * time.Millisecond) {
					_, err = p.ProduceSync(c.ctx, leat.Record{Topic: "load", Partition: int32(i / 3)})
				}
			})
		}
		t.Log("the longest Update took", c.commit(second, testenv.Size(10, 200), 10*time.Second))
		rows, err := c.Node(second).Table(c.ctx, "rows")
		require.NoError(t, err)
		t.Log("Get took", c.within(5*time.Second, func(ctx context.Context) error {
			_, _, err := rows.Get(ctx, []byte("k"))
			return err
		}))
		require.Equal(t, before, c.terms(second))
	})
}

func TestLeaderKeepsASlowFollowerThatItNeeds(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		leader, second, third := c.roles("rows")
		c.SlowDisk(second, slowSync)
		c.commit(leader, 3, time.Minute)
		c.Kill(third)
		time.Sleep(30 * time.Second)
		before := c.terms(leader)
		t.Log("the longest Update took", c.commit(leader, 20, 10*time.Second))
		require.Equal(t, before, c.terms(leader))
	})
}

func TestSlowDisksElectLeader(t *testing.T) {
	for name, fsyncs := range map[string][2]time.Duration{"both voters": {slowSync, slowSync}, "one voter": {0, slowSync}, "one very slow voter": {0, 2 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				leader, second, third := c.roles("rows")
				c.commit(second, 1, time.Minute)
				c.SlowDisk(second, fsyncs[0])
				c.SlowDisk(third, fsyncs[1])
				c.Kill(leader)
				t.Log("the first Update took", c.commit(second, 1, 3*time.Minute)) // split votes are a matter of chance
				t.Log("the longest of the next took", c.commit(second, 10, 3*time.Minute))
			})
		})
	}
}

func TestSlowDiskWithTheLongestLogWinsElection(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("load", leat.TopicConfig{Partitions: 3, Spread: true})
		leader, second, third := c.roles("rows")
		for partition := range int32(3) { // keeps the slow disk busy
			p, err := c.Node(second).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
			require.NoError(t, err)
			c.tasks.Go(func() {
				for ; c.ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
					p.Produce(c.ctx, leat.Record{Topic: "load", Partition: partition}, func(leat.RecordMetadata, error) {})
				}
			})
		}
		c.SlowDisk(third, 2*slowSync)
		c.Cut(leader, second)
		c.commit(leader, 1, time.Minute)
		c.Kill(leader)
		t.Log("the first Update took", c.commit(third, 1, 3*time.Minute))
	})
}

// A two-phase commit takes far longer than a turn lasts on fast disks.
func TestSlowDisksShareARow(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("far", leat.TopicConfig{Spread: true})
		for node := 1; node <= 3; node++ {
			require.NoError(t, increment(c.ctx, c.Node(node), "k", leat.Record{Topic: "far"}))
		}
		c.roles("rows")
		for node := 1; node <= 3; node++ {
			c.SlowDisk(node, 2*slowSync)
		}
		c.commit(1, 5, time.Minute) // until the nodes have measured their disks
		began := time.Now()
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Minute)
		defer cancel()
		for node := 1; node <= 3; node++ {
			c.tasks.Go(func() { assert.NoError(t, increment(ctx, c.Node(node), "k", leat.Record{Topic: "far"})) })
		}
		c.tasks.Wait()
		t.Log("three updates took", time.Since(began))
	})
}
