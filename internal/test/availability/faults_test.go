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

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

var logs = flag.Bool("leat.logs", false, "print the logs of the nodes")

var lan = replicationtest.Link{Latency: 400 * time.Microsecond, Jitter: 300 * time.Microsecond}

// normalLatency is the limit for one operation without a fault. It allows for a Kafka client that follows a new leader.
const normalLatency = 1500 * time.Millisecond

// fault concerns the node a. The nodes b and c are healthy, unless it has a secondNode, which is b.
type fault struct {
	name       string
	bound      time.Duration
	normal     time.Duration // if not normalLatency
	jobs       time.Duration // the bound of the nodes' workers, if it is higher
	turns      int           // see oracle.turns; it must see every commit, so all nodes count as healthy
	secondNode bool
	queues     bool // the simulated links hold bytes, which they would deliver at the old rate even after the repair
	volume     bool // the node has a volume of limited size
	restart    bool // the node fails, and needs a restart after the repair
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
	{name: "full-disk", bound: 15 * time.Second, volume: true, begin: func(s *service, _ context.Context, a, b, _ int) { s.fillVolume(a, b, 1) }},
	{name: "full-until-lagging", bound: 15 * time.Second, volume: true, begin: func(s *service, _ context.Context, a, b, _ int) { s.fillVolume(a, b, 60) }},
	{name: "full-without-reserve", bound: 15 * time.Second, restart: true, begin: func(s *service, _ context.Context, a, _, _ int) { s.c.FillDisk(a) }},
	{name: "kill-after-slow-disks", bound: 15 * time.Second, begin: func(s *service, _ context.Context, a, _, _ int) {
		s.slowDisksFor(time.Minute)
		s.c.Crash(100, a)
	}},
	// The node is still running jobs. Their locks of 30 s start again at each change of leader, because a new one knows of no
	// renewal: at the failover, and when the next preferred replica takes over after the node is fenced.
	{name: "no-peers-after-slow-disks", bound: 30 * time.Second, jobs: 55 * time.Second, begin: func(s *service, _ context.Context, a, b, c int) {
		s.slowDisksFor(time.Minute)
		s.c.Partition([]int{a}, []int{b, c})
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
	{name: "thin-links", bound: 75 * time.Second, queues: true, begin: links(replicationtest.Link{Latency: time.Millisecond, BytesPerSecond: 32e3 / 8})},
	// Each of the node's transactions can hold the shared row until it times out.
	{name: "breaking-links", bound: 45 * time.Second, normal: 12 * time.Second, begin: links(replicationtest.Link{Latency: time.Millisecond, BreakChance: 0.05})},
	{name: "flapping", bound: 30 * time.Second, begin: func(s *service, lasts context.Context, a, _, _ int) { // five outages
		s.repeat(4*time.Second, func(int) {
			if lasts.Err() == nil {
				s.c.Isolate(a)
				time.Sleep(2 * time.Second)
				s.c.Rejoin(a)
			}
		})
	}},
	// The nodes take turns at the shared row, and one also serves the dialed writer. Its writers wait for five commits of up to 25 s.
	{name: "all-disks-slow", bound: time.Minute, normal: time.Minute, turns: 5, begin: func(s *service, _ context.Context, _, _, _ int) { s.slowDisks() }},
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

func (s *service) slowDisks() {
	for node := 1; node <= 3; node++ {
		s.c.SlowDisk(node, 700*time.Millisecond)
	}
}

// slowDisksFor returns at the moment of the repair, when the timeouts are still stretched.
func (s *service) slowDisksFor(d time.Duration) {
	s.slowDisks()
	time.Sleep(d)
	for node := 1; node <= 3; node++ {
		s.c.RepairDisk(node)
	}
}

// fillVolume lets another program take a node's free space. Records of 100 kB then use up the node's reserve.
func (s *service) fillVolume(node, writer, records int) {
	_, err := s.c.Node(writer).CreateTopic(s.ctx, "bulk", leat.TopicConfig{Partitions: partitions, Spread: true})
	require.NoError(s.t, err)
	p, err := s.c.Node(writer).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(s.t, err)
	value := make([]byte, 100_000)
	rand.Read(value)
	s.volume.Occupy()
	s.running.Go(func() {
		for i := range records {
			_, err := p.ProduceSync(s.ctx, leat.Record{Topic: "bulk", Partition: int32(i % partitions), Value: value})
			assert.NoError(s.t, err)
		}
		time.Sleep(20 * time.Second)
		assert.True(s.t, s.c.Node(node).Metrics().Storage.DiskFull)
		if records > 1 {
			assert.Positive(s.t, s.c.Node(writer).Metrics().Cluster.SickNodes, "the node lags")
		}
	})
}

// links returns the fault of a node whose links to both peers are l.
func links(l replicationtest.Link) func(*service, context.Context, int, int, int) {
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
	s := &service{oracle: newOracle(), t: t, ctx: ctx, healthy: []int{c}}
	if f.volume {
		s.volume = faultdisk.New(testenv.Seed())
		s.volume.SetCapacity(64 << 20)
	}
	s.c = agedCluster(t, func(node int, cfg *leat.Config) {
		if f.volume && node == a {
			seam.Of(cfg).FS = s.volume.FS()
		}
	})
	if !f.secondNode {
		s.healthy = append(s.healthy, b)
	}
	if f.turns > 0 {
		s.healthy = append(s.healthy, a)
	}
	defer s.running.Wait()
	defer stop()
	s.start()
	s.startDialed(a)
	s.check(t, "start", 10*time.Second, normalLatency, 0)
	time.Sleep(time.Duration(testenv.Seed()*379%1000) * time.Millisecond)

	lasts, end := context.WithCancel(ctx)
	f.begin(s, lasts, a, b, c)
	s.turns = f.turns
	s.check(t, "fault", f.bound, cmp.Or(f.normal, normalLatency), f.jobs)
	s.turns = 0
	end()

	s.c.Heal()
	s.c.SlowAll(lan)
	if f.queues {
		s.c.ResetConnections()
	}
	for node := 1; node <= 3; node++ {
		s.c.RepairDisk(node)
	}
	if f.volume {
		s.volume.Vacate()
	}
	if f.restart {
		s.c.Crash(100, a)
	}
	if s.c.Node(a) == nil {
		s.c.Start(a)
	}
	s.check(t, "repair", 30*time.Second, normalLatency, 0)
}

func agedCluster(t *testing.T, configure func(node int, cfg *leat.Config)) *replicationtest.Cluster {
	c := replicationtest.NewCluster(t, 3, replicationtest.WithSeed(testenv.Seed()), leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
		cfg.Logger, cfg.Cluster = nil, &replication.Config{ShardsPerFactor: 3}
		cfg.MemTableBytes = 1 << 20 // each fsync of the simulated disk copies the whole write-ahead log
		configure(node, cfg)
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
