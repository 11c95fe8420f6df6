package seams

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

const (
	clusterSize = 3
	diskBytes   = 256 << 20
	dataDir     = "/leat"
	day         = 24 * time.Hour
	// patience is how long the test waits for progress, in virtual time.
	patience = 2 * time.Minute
)

// machines runs a standalone Log on the first of its machines, or a cluster on all of them.
type machines struct {
	t       *testing.T
	clock   *fakeclock.Manual // starts at midnight
	logger  *slog.Logger
	network *faultnet.Node
	disks   []*faultdisk.Disk
	// ports are real sockets for the CLI. Each machine has its port's address in the simulated network too.
	ports []*net.TCPListener

	isCluster bool
	logs      []*leat.Log // empty while the machines are down
	listening sync.WaitGroup
}

func newMachines(t *testing.T) *machines {
	m := &machines{
		t:       t,
		clock:   fakeclock.Running(t),
		logger:  slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		network: faultnet.New(testenv.Seed()).Node("127.0.0.1"),
	}
	for range clusterSize {
		disk := faultdisk.New(testenv.Seed())
		disk.SetCapacity(diskBytes)
		m.disks = append(m.disks, disk)
		port, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, port.Close()) })
		m.ports = append(m.ports, port)
	}
	t.Cleanup(m.close)
	return m
}

// addrs returns the Kafka addresses of the machines in use.
func (m *machines) addrs() (addrs []string) {
	for _, port := range m.ports {
		addrs = append(addrs, port.Addr().String())
	}
	if !m.isCluster {
		return addrs[:1]
	}
	return addrs
}

func (m *machines) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return m.network.Dial(ctx, addr)
}

// config returns the settings of a machine: the defaults, in the simulated environment.
func (m *machines) config(i int) leat.Config {
	cfg := leat.Config{Dir: dataDir, Clock: m.clock, Logger: m.logger.With("machine", i+1)}
	*seam.Of(&cfg) = seam.Machine{FS: m.disks[i].FS(), Network: m.network.Process()}
	if m.isCluster {
		seeds := map[uint64]string{1: "127.0.0.1:1", 2: "127.0.0.1:2", 3: "127.0.0.1:3"}
		id := uint64(i + 1)
		cfg.Cluster = &replication.Config{
			NodeID: id, RaftAddr: seeds[id], ClientAddr: m.addrs()[i], Seeds: seeds,
			Kafka: []leat.KafkaOption{leat.WithKafkaDial()},
		}
	}
	return cfg
}

// open opens the Logs. The changes apply to this start only.
func (m *machines) open(changes ...func(*leat.Config)) {
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	m.logs = make([]*leat.Log, len(m.addrs()))
	errs := make([]error, len(m.logs))
	var opening sync.WaitGroup
	for i := range m.logs {
		cfg := m.config(i)
		for _, change := range changes {
			change(&cfg)
		}
		opening.Go(func() { m.logs[i], errs[i] = leat.Open(ctx, cfg) })
	}
	opening.Wait()
	require.NoError(m.t, errors.Join(errs...))
	if !m.isCluster {
		m.listen(m.logs[0])
	}
}

// listen serves Kafka clients and dialed Logs until the standalone Log closes.
func (m *machines) listen(log *leat.Log) {
	ln, err := m.network.Listen(m.addrs()[0])
	require.NoError(m.t, err)
	m.listening.Go(func() {
		err := log.ServeKafka(context.Background(), ln, leat.WithKafkaDial())
		assert.ErrorIs(m.t, err, leat.ErrClosed)
	})
	synctest.Wait()
}

func (m *machines) close() {
	var closing sync.WaitGroup
	for _, log := range m.logs {
		if log != nil {
			closing.Go(func() { assert.NoError(m.t, log.Close()) })
		}
	}
	closing.Wait()
	m.listening.Wait()
	m.logs = nil
}

// skip lets a period pass at once, and then lets the Logs do the work that has become due.
func (m *machines) skip(d time.Duration) {
	m.clock.Advance(d)
	time.Sleep(time.Second)
}

// skipDays lets time pass until the nth midnight from now. The application therefore always works shortly after
// midnight, and nothing expires or becomes due while an interface reads.
func (m *machines) skipDays(n int) {
	const step = 3 * time.Hour
	end := m.clock.Now().Truncate(day).Add(time.Duration(n) * day)
	for m.clock.Now().Before(end) {
		m.skip(min(step, end.Sub(m.clock.Now())))
	}
}

// await fails the test unless check soon returns nil.
func (m *machines) await(check func() error) {
	m.t.Helper()
	deadline := time.Now().Add(patience)
	for pause := 250 * time.Millisecond; ; pause = min(2*pause, 4*time.Second) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			m.t.Fatalf("after %v: %v", patience, err)
		}
		time.Sleep(pause)
	}
}
