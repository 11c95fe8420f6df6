package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// offeredCallsMax bounds the calls in flight. Further ones start late, which counts toward their latency.
const offeredCallsMax = 4096

// BenchmarkUpdateLatency offers the transactions of BenchmarkUpdate at a fixed rate, each on its own goroutine. Latency runs from
// a call's scheduled time. With rtt=2ms, the nodes have simulated disks and links.
func BenchmarkUpdateLatency(b *testing.B) {
	for _, c := range []struct {
		name  string
		rates []int
		open  func(b *testing.B) []tableNode
	}{
		{"nodes=1/rtt=0ms", []int{1000, 10_000, 20_000}, func(b *testing.B) []tableNode {
			return openTableNodes(b, 1, dataDir(b), "accounts", accounts, 1, updateTopics...)
		}},
		{"nodes=3/rtt=0ms", []int{500, 2000, 6000}, func(b *testing.B) []tableNode {
			raiseProcs(b, clusterNodes)
			return openTableNodes(b, clusterNodes, dataDir(b), "accounts", accounts, 1, updateTopics...)
		}},
		{"nodes=3/rtt=2ms", []int{500, 2000}, openDistantNode},
	} {
		for _, rate := range c.rates {
			b.Run(fmt.Sprintf("%s/rate=%d/system=leat", c.name, rate), func(b *testing.B) { offerUpdates(b, c.open(b), rate) })
		}
	}
}

// openDistantNode returns the leader of three nodes whose links have a round trip of 2 ms.
func openDistantNode(b *testing.B) []tableNode {
	c := replicationtest.NewCluster(b, clusterNodes)
	for _, t := range updateTopics {
		_, err := c.Node(1).CreateTopic(b.Context(), t, leat.TopicConfig{})
		must(b, err)
	}
	_, err := c.Node(1).CreateTopic(b.Context(), "accounts", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	must(b, err)
	l := c.Node(c.Leader("accounts", 0))
	must(b, awaitTopic(b.Context(), l, "accounts"))
	rows, err := l.Table(b.Context(), "accounts")
	must(b, err)
	c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
	return []tableNode{{l, rows}}
}

func offerUpdates(b *testing.B, nodes []tableNode, perSecond int) {
	pacer, err := NewPacer(perSecond)
	must(b, err)
	defer pacer.Close()
	var (
		calls     errgroup.Group
		mu        sync.Mutex
		latencies = NewLatencies()
	)
	calls.SetLimit(offeredCallsMax)
	values, rng := NewValues(updateValueBytes), rand.New(rand.NewPCG(1, 2))
	for i := 0; b.Loop(); i++ {
		due, err := pacer.Wait()
		must(b, err)
		n, key, value := nodes[i%len(nodes)], accountKey(rng.IntN(accounts)), values.Next()
		calls.Go(func() error {
			err := n.update(context.Background(), key, func() []byte { return value })
			mu.Lock()
			defer mu.Unlock()
			latencies.Record(time.Since(due))
			return err
		})
	}
	b.StartTimer() // Loop stopped the timer with calls still in flight
	must(b, calls.Wait())
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "updates/s")
	latencies.Report(b)
}
