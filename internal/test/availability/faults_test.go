package availability

import (
	"cmp"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

var logs = flag.Bool("leat.logs", false, "print the logs of the nodes")

var lan = leattest.Link{Latency: 400 * time.Microsecond, Jitter: 300 * time.Microsecond}

// normalLatency is the limit for one operation without a fault. It allows for a Kafka client that follows a new leader.
const normalLatency = 1500 * time.Millisecond

// fault concerns the node a. The nodes b and c are healthy, unless it has a secondNode, which is b.
type fault struct {
	name       string
	bound      time.Duration
	normal     time.Duration // if not normalLatency
	secondNode bool
	queues     bool // the simulated links hold bytes, which they would deliver at the old rate even after the repair
	begin      func(s *service, lasts context.Context, a, b, c int)
}

var faults = []fault{
	{name: "kill", bound: 12 * time.Second, begin: func(s *service, _ context.Context, a, _, _ int) { s.c.Crash(100, a) }},
	{name: "slow-disk", bound: 30 * time.Second, begin: func(s *service, _ context.Context, a, _, _ int) { s.c.SlowDisk(a, 300*time.Millisecond) }},
	{name: "hung-disk", bound: 15 * time.Second, begin: func(s *service, _ context.Context, a, _, _ int) { s.c.SlowDisk(a, time.Hour) }},
	{name: "hung-until-fenced", bound: 15 * time.Second, begin: func(s *service, _ context.Context, a, _, _ int) {
		s.c.SlowDisk(a, time.Hour)
		time.Sleep(20 * time.Second)
	}},
	{name: "no-peers", bound: 15 * time.Second, begin: func(s *service, _ context.Context, a, b, c int) { s.c.Partition([]int{a}, []int{b, c}) }},
	{name: "cut-link", bound: 15 * time.Second, secondNode: true, begin: func(s *service, _ context.Context, a, b, _ int) { s.c.Cut(a, b) }},
	{name: "one-way-link", bound: 15 * time.Second, secondNode: true, begin: func(s *service, _ context.Context, a, b, _ int) { s.c.CutOneWay(a, b) }},
	{name: "flapping-link", bound: 20 * time.Second, secondNode: true, begin: func(s *service, lasts context.Context, a, b, _ int) {
		s.running.Go(func() {
			for lasts.Err() == nil {
				s.c.Cut(a, b)
				time.Sleep(3 * time.Second)
				s.c.Heal()
				time.Sleep(3 * time.Second)
			}
		})
	}},
	// The links take a while to fill, and the jobs that the node has acquired by then wait 30 s for their locks.
	{name: "thin-links", bound: 75 * time.Second, queues: true, begin: links(leattest.Link{Latency: time.Millisecond, BytesPerSecond: 32e3 / 8})},
	// Each of the node's transactions can hold the shared row until it times out.
	{name: "breaking-links", bound: 45 * time.Second, normal: 12 * time.Second, begin: links(leattest.Link{Latency: time.Millisecond, BreakChance: 0.05})},
	{name: "flapping", bound: 30 * time.Second, begin: func(s *service, lasts context.Context, a, _, _ int) { // five outages
		s.repeat(4*time.Second, func(int) {
			if lasts.Err() == nil {
				s.c.Isolate(a)
				time.Sleep(2 * time.Second)
				s.c.Rejoin(a)
			}
		})
	}},
	{name: "all-disks-slow", bound: time.Minute, normal: time.Minute, begin: func(s *service, _ context.Context, a, b, c int) {
		for _, node := range []int{a, b, c} {
			s.c.SlowDisk(node, 700*time.Millisecond)
		}
	}},
	{name: "bulk-load", normal: 15 * time.Second, begin: func(s *service, lasts context.Context, a, _, _ int) {
		thin, value := lan, make([]byte, 100_000)
		thin.BytesPerSecond = 100e6 / 8
		rand.Read(value)
		_, err := s.c.Node(a).CreateTopic(lasts, "bulk", leat.TopicConfig{})
		require.NoError(s.t, err)
		p, err := s.c.Node(a).NewProducer()
		require.NoError(s.t, err)
		s.c.SlowAll(thin)
		s.running.Go(func() {
			for lasts.Err() == nil {
				p.Produce(lasts, leat.Record{Topic: "bulk", Value: value}, func(leat.RecordMetadata, error) {}) // the last one is canceled
			}
		})
	}},
}

// links returns the fault of a node whose links to both peers are l.
func links(l leattest.Link) func(*service, context.Context, int, int, int) {
	return func(s *service, _ context.Context, a, b, c int) {
		s.c.Slow(a, b, l)
		s.c.Slow(a, c, l)
	}
}

func TestHealthyNodesProgress(t *testing.T) {
	testenv.SoakOnly(t, "which operations a fault interrupts depends on the order of goroutines")
	for _, f := range faults {
		for node := 1; node <= 3; node++ {
			t.Run(fmt.Sprint(f.name, "/", node), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { f.run(t, node) })
			})
		}
	}
}

func (f fault) run(t *testing.T, a int) {
	b, c := a%3+1, (a+1)%3+1
	ctx, stop := context.WithCancel(t.Context())
	s := &service{oracle: newOracle(), t: t, ctx: ctx, c: agedCluster(t), healthy: []int{c}}
	if !f.secondNode {
		s.healthy = append(s.healthy, b)
	}
	defer s.running.Wait()
	defer stop()
	s.start()
	s.check(t, "start", 10*time.Second, normalLatency)
	time.Sleep(time.Duration(testenv.Seed()*379%1000) * time.Millisecond)

	lasts, end := context.WithCancel(ctx)
	f.begin(s, lasts, a, b, c)
	s.check(t, "fault", f.bound, cmp.Or(f.normal, normalLatency))
	end()

	s.c.Heal()
	s.c.SlowAll(lan)
	if f.queues {
		s.c.ResetConnections()
	}
	for node := 1; node <= 3; node++ {
		s.c.RepairDisk(node)
	}
	if s.c.Node(a) == nil {
		s.c.Start(a)
	}
	s.check(t, "repair", 30*time.Second, normalLatency)
}

func agedCluster(t *testing.T) *leattest.Cluster {
	c := leattest.NewCluster(t, 3, leattest.WithSeed(testenv.Seed()), leattest.WithoutLeakCheck(), leattest.WithNodeConfig(func(node int, cfg *leat.Config) {
		cfg.Logger, cfg.Cluster = nil, &leat.ClusterConfig{ShardsPerFactor: 3}
		if *logs {
			cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil)).With("on", node)
		}
	}))
	c.SlowAll(lan)
	_, err := c.Node(1).CreateTopic(t.Context(), "old", leat.TopicConfig{Partitions: partitions, Spread: true})
	require.NoError(t, err)
	for node := 1; node <= 3; node++ {
		c.Restart(node)
		time.Sleep(5 * time.Second)
	}
	return c
}
