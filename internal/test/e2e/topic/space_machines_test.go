package topic

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

const (
	kib, mib = 1 << 10, 1 << 20
	// volumeBytes gives a Log a headroom of 4 MiB, and a reserve of up to the same size.
	volumeBytes = 64 * mib
)

// topology is a number of nodes, and says which of them are short of space.
type topology struct {
	name  string
	nodes int
	short func(leader int) []int
}

var topologies = []topology{
	{"standalone", 1, func(int) []int { return []int{1} }},
	{"all", 3, func(int) []int { return []int{1, 2, 3} }},
	{"leader", 3, func(leader int) []int { return []int{leader} }},
	{"follower", 3, func(leader int) []int { return []int{leader%3 + 1} }},
	{"followers", 3, func(leader int) []int { return []int{leader%3 + 1, (leader+1)%3 + 1} }},
}

// machines is a standalone Log, or a cluster with one data shard, on small volumes. It runs in a synctest bubble.
type machines struct {
	*testing.T
	clock *fakeclock.Manual
	disks []*faultdisk.Disk
	short []int // the nodes on which another program takes space
	logs  fixture.LogBuffer
	bytes *rand.ChaCha8
	// defaults is the Config.TopicDefaults of the next start.
	defaults leat.TopicConfig
	// rejected is set if the last repeat has ended with ErrDiskFull.
	rejected bool
	timedOut bool // the outcome of a record is unknown

	cluster *simcluster.Cluster // nil if standalone
	alone   *leat.Log
	addr    string
	dial    atomic.Value // of the standalone Log's current Kafka listener
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

func newMachines(t *testing.T, nodes int) *machines {
	m := &machines{T: t, clock: fakeclock.Running(t), bytes: rand.NewChaCha8([32]byte{})}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log:\n%s", &m.logs)
		}
	})
	if nodes == 1 {
		m.disks = []*faultdisk.Disk{faultdisk.New(1)}
		m.disks[0].SetCapacity(volumeBytes)
		m.openAlone()
		return m
	}
	m.cluster = simcluster.New(t, nodes, simcluster.Options{Seed: 1, NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
		m.configure(id, cfg)
		cfg.Cluster = &replication.Config{HeartbeatInterval: time.Second, SessionTimeout: 10 * time.Second, ShardsPerFactor: 1, ReplaceAfter: -1}
	}}})
	for id := 1; id <= nodes; id++ {
		m.disks = append(m.disks, m.cluster.Disk(id))
		m.disks[id-1].SetCapacity(volumeBytes)
	}
	m.cluster.Start(1, 2, 3)
	return m
}

func (m *machines) configure(id int, cfg *leat.Config) {
	cfg.Clock, cfg.TailCacheBytes, cfg.ScrubBytesPerSecond, cfg.Groups.OffsetsPartitions = m.clock, mib, -1, 1
	cfg.TopicDefaults = m.defaults
	cfg.Logger = slog.New(slog.NewTextHandler(&m.logs, &slog.HandlerOptions{Level: slog.LevelWarn})).With("machine", id)
}

func (m *machines) openAlone() {
	cfg := leat.Config{Dir: simcluster.Dir}
	seam.Of(&cfg).FS = m.disks[0].FS()
	m.configure(1, &cfg)
	l, err := leat.Open(m.Context(), cfg)
	require.NoError(m, err)
	m.Cleanup(func() {
		if err := l.Close(); l == m.alone { // an earlier Log has lost its disk
			require.NoError(m, err)
		}
	})
	addr, dial := leattest.ServeKafkaInMemory(m, l)
	m.alone, m.addr = l, addr
	m.dial.Store(dial)
}

func (m *machines) node(id int) *leat.Log {
	if m.cluster == nil {
		return m.alone
	}
	return m.cluster.Node(id)
}

// log returns the Log through which a test writes.
func (m *machines) log() *leat.Log { return m.node(1) }

// crash cuts the power of all machines, and starts them again.
func (m *machines) crash() {
	m.requireRunning()
	if m.cluster != nil {
		m.cluster.Kill(1, 2, 3)
		m.cluster.Start(1, 2, 3)
		return
	}
	m.disks[0].Crash(0)
	_ = m.alone.Close() // its disk is gone
	m.openAlone()
}

// kafkaClient returns a client that outlives a crash.
func (m *machines) kafkaClient(options ...kgo.Opt) *kgo.Client {
	addrs, dial := []string{m.addr}, func(ctx context.Context, network, addr string) (net.Conn, error) {
		return m.dial.Load().(dialFunc)(ctx, network, addr)
	}
	if m.cluster != nil {
		addrs, dial = m.cluster.ClientAddrs(), func(ctx context.Context, _, addr string) (net.Conn, error) { return m.cluster.Dial(ctx, "", addr) }
	}
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(addrs...), kgo.Dialer(dial), kafkatest.AwaitPartitions())...)
	require.NoError(m, err)
	m.Cleanup(client.Close)
	return client
}

// leave lets another program take all but some of the free space of the short nodes, and waits until they have noticed.
func (m *machines) leave(free int64) {
	for _, id := range m.short {
		m.disks[id-1].SetCapacity(volumeBytes - free)
		m.disks[id-1].Occupy()
		m.disks[id-1].SetCapacity(volumeBytes)
	}
	time.Sleep(3 * time.Second)
}

func (m *machines) requireRunning() {
	m.Helper()
	for i := range m.disks {
		if l := m.node(i + 1); l.Metrics().Storage.Failed {
			m.Fatalf("node %d: %v", i+1, l.Ready(m.Context()))
		}
	}
}

// await waits until check returns nil. No node may fail meanwhile.
func (m *machines) await(check func() error) {
	m.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		m.requireRunning()
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			m.Fatal(err)
		}
	}
}

// requireSpace waits until no node is full, and then until none uses more than the given bytes, including its reserve.
func (m *machines) requireSpace(usedMax int64) {
	m.Helper()
	m.await(func() error {
		for i := range m.disks {
			if m.node(i + 1).Metrics().Storage.DiskFull {
				return fmt.Errorf("node %d is full", i+1)
			}
		}
		return nil
	})
	m.await(func() error {
		for i, disk := range m.disks {
			if disk.Used() > usedMax {
				m.clock.Advance(time.Minute) // a node that is not full leaves the rest to its regular maintenance
				return fmt.Errorf("node %d uses %d bytes", i+1, disk.Used())
			}
		}
		return nil
	})
}

// random returns bytes that do not compress.
func (m *machines) random(n int) []byte {
	b := make([]byte, n)
	_, _ = m.bytes.Read(b) // never fails
	return b
}
