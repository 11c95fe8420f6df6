package unattended

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"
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
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

var diskBytes = testenv.Size[int64](48<<20, 256<<20)

const (
	standaloneHost = "127.0.0.1"
	standaloneAddr = standaloneHost + ":9092"
)

// machines runs a standalone Log or a cluster, with default settings, small disks and a bucket.
type machines struct {
	t       *testing.T
	clock   *fakeclock.Manual
	seed    uint64
	disks   []*faultdisk.Disk
	journal journal
	adjust  func(id int, cfg *leat.Config) // changes the settings of each start, if not nil

	bucket  *leattest.Bucket
	clients []*leattest.Bucket // the latest connection of each machine
	fault   bucketFault        // of all connections, or nil

	logs    []*leat.Log              // nil while the machines are down
	cluster *replicationtest.Cluster // nil for one machine

	network   *faultnet.Network // of one machine
	listening sync.WaitGroup
}

func newMachines(t *testing.T, clock *fakeclock.Manual, n int, seed uint64) *machines {
	m := &machines{t: t, clock: clock, seed: seed, network: faultnet.New(seed), bucket: leattest.NewBucket(), clients: make([]*leattest.Bucket, n)}
	for i := range n {
		m.disks = append(m.disks, faultdisk.New(seed+uint64(i)))
		m.disks[i].SetCapacity(diskBytes)
	}
	return m
}

func (m *machines) configure(id int, cfg *leat.Config) {
	disk := m.disks[id-1].FS()
	machine := *seam.Of(cfg)
	machine.FS = disk
	*cfg = seam.With(leat.Config{Dir: "/leat", Clock: m.clock, Logger: m.logger()}, machine)
	m.clients[id-1] = m.bucket.Client()
	m.clients[id-1].SetFault(m.fault)
	cfg.Remote = &leat.RemoteConfig{Bucket: m.clients[id-1], Name: fmt.Sprint("machine-", id)} // a new disk restores without an operator
	if len(m.disks) > 1 {
		cfg.Cluster = new(replication.Config)
	}
	if m.adjust != nil {
		m.adjust(id, cfg)
	}
}

func (m *machines) start() {
	switch {
	case len(m.disks) == 1:
		var cfg leat.Config
		m.configure(1, &cfg)
		l, err := leat.Open(m.t.Context(), cfg)
		require.NoError(m.t, err)
		m.logs = []*leat.Log{l}
		m.listen(l)
		return
	case m.cluster == nil:
		m.cluster = replicationtest.NewCluster(m.t, len(m.disks), replicationtest.WithSeed(m.seed), leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(m.configure))
	default:
		m.cluster.Start(m.ids()...)
	}
	for _, id := range m.ids() {
		m.logs = append(m.logs, m.cluster.Node(id))
	}
}

func (m *machines) ids() (ids []int) {
	for i := range m.disks {
		ids = append(ids, i+1)
	}
	return ids
}

// skip lets n periods of d pass, and the Logs run for a second after each.
func (m *machines) skip(n int, d time.Duration) {
	for range n {
		m.clock.Advance(d)
		time.Sleep(time.Second)
	}
}

// await fails the test unless check returns nil within progressBound.
func (m *machines) await(check func() error) {
	m.t.Helper()
	began := time.Now()
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 3*time.Second) {
		err := check()
		if err == nil {
			return
		}
		require.Less(m.t, time.Since(began), progressBound, "no progress: %v", err)
		time.Sleep(pause)
	}
}

func (m *machines) begin(incident string) {
	m.t.Helper()
	m.t.Logf("day %d, at %s: %s", m.clock.Elapsed()/day, time.Now().Format(time.TimeOnly), incident)
}

// logWarnings prints the last warnings of a test that has failed.
func (m *machines) logWarnings() {
	if lines := m.journal.take(); m.t.Failed() {
		m.t.Logf("the last warnings:\n%s", strings.Join(lines[max(0, len(lines)-40):], ""))
	}
}

// log returns the Log of the i-th machine, wrapping around.
func (m *machines) log(i int) *leat.Log { return m.logs[i%len(m.logs)] }

// dial returns a Log in another process, which the caller must close. Its pings make idle periods expensive.
func (m *machines) dial(clock leat.Clock) *leat.Log {
	cfg := leat.DialConfig{Clock: clock, Logger: m.logger(), Addrs: []string{standaloneAddr},
		Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return m.network.Node("client").Dial(ctx, addr)
		}}
	if m.cluster != nil {
		cfg.Addrs, cfg.Dialer = m.cluster.ClientAddrs(), m.cluster.Dial
	}
	l, err := leat.Dial(m.t.Context(), cfg)
	require.NoError(m.t, err)
	return l
}

// listen serves dialed Logs until the standalone Log closes.
func (m *machines) listen(l *leat.Log) {
	ln, err := m.network.Node(standaloneHost).Listen(standaloneAddr)
	require.NoError(m.t, err)
	m.listening.Go(func() {
		assert.ErrorIs(m.t, l.ServeKafka(context.Background(), ln, leat.WithKafkaDial()), leat.ErrClosed)
	})
	synctest.Wait()
}

func (m *machines) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&m.journal, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// stop shuts all machines down gracefully.
func (m *machines) stop() {
	m.setFault(nil) // in case the test has failed during an incident
	for i, l := range m.logs {
		if m.cluster != nil {
			m.cluster.Stop(i + 1)
		} else {
			require.NoError(m.t, l.Close())
		}
	}
	m.listening.Wait()
	m.logs = nil
}

// losePower discards what the machines have not fsynced.
func (m *machines) losePower() {
	for _, c := range m.clients {
		c.SetFault(down)
	}
	if m.cluster != nil {
		m.cluster.Kill(m.ids()...)
	} else {
		m.network.Isolate(standaloneHost)
		m.network.ResetAll()
		defer m.network.Heal()
	}
	for _, d := range m.disks {
		d.Crash(0)
	}
	if m.cluster == nil {
		_ = m.logs[0].Close() // its disk is gone
	}
	m.listening.Wait()
	m.logs = nil
}

// setFault sets the fault of all connections to the bucket. The machines must be running.
func (m *machines) setFault(f bucketFault) {
	m.fault = f
	for _, c := range m.clients {
		c.SetFault(f)
	}
}

// syncDirs makes all removals durable, as a file system does within seconds. Until then, a simulated disk
// keeps the removed files on the heap. Afterwards only an open handle does.
func (m *machines) syncDirs() {
	for _, d := range m.disks {
		for _, dir := range []string{"/leat", "/leat/values"} {
			if err := diskfs.SyncDir(d.FS(), dir); !errors.Is(err, fs.ErrNotExist) {
				require.NoError(m.t, err)
			}
		}
	}
}

// sum adds up a metric of all machines.
func (m *machines) sum(metric func(leat.Metrics) int64) (n int64) {
	for _, l := range m.logs {
		n += metric(l.Metrics())
	}
	return n
}

// journal keeps the lines that the Logs write.
type journal struct {
	mu    sync.Mutex
	lines []string
}

func (j *journal) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines = append(j.lines, string(line))
	return len(line), nil
}

// has reports whether a line contains all of the words.
func (j *journal) has(words ...string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.ContainsFunc(j.lines, func(line string) bool {
		return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) })
	})
}

// take empties the journal and returns its lines.
func (j *journal) take() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	lines := j.lines
	j.lines = nil
	return lines
}
