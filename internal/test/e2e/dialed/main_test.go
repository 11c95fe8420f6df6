// Package dialed tests what is specific to a Log from leat.Dial: its connection, and the faults of its server.
package dialed

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const addr = "server:9092"

// site is a standalone server on a simulated disk and network.
type site struct {
	t        *testing.T
	net      *faultnet.Network
	disk     *faultdisk.Disk
	options  []leat.KafkaOption
	remote   *leat.RemoteConfig
	readOnly bool
	log      *leat.Log
	serving  sync.WaitGroup
	crashing sync.Mutex
}

// run calls test on virtual time, with a running server.
func run(t *testing.T, test func(t *testing.T, s *site), options ...leat.KafkaOption) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, net: faultnet.New(testenv.Seed()), disk: faultdisk.New(testenv.Seed()), options: options}
		s.start()
		t.Cleanup(s.stop)
		test(t, s)
	})
}

func logger(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (s *site) start() {
	cfg := leat.Config{Logger: logger(s.t), Remote: s.remote, ReadOnly: s.readOnly}
	seam.Of(&cfg).FS = s.disk.FS()
	l, err := leat.Open(s.t.Context(), cfg)
	require.NoError(s.t, err)
	ln, err := s.net.Node("server").Listen(addr)
	require.NoError(s.t, err)
	s.log = l
	s.serving.Go(func() {
		err := l.ServeKafka(context.Background(), heldListener{ln, &s.crashing}, append(s.options, leat.WithKafkaInsecure(), leat.WithKafkaDial())...)
		assert.True(s.t, errors.Is(err, leat.ErrClosed) || errors.Is(err, net.ErrClosed), "%v", err)
	})
}

func (s *site) stop() {
	require.NoError(s.t, s.log.Close())
	s.serving.Wait()
}

// crash cuts the server's power.
func (s *site) crash() {
	s.crashing.Lock()
	s.net.Node("server").Crash()
	s.disk.Crash(50)
	s.crashing.Unlock()
	_ = s.log.Close() // its disk is gone
	s.serving.Wait()
}

// heldListener hides its end until a crash is complete. The server would otherwise begin an orderly shutdown, and store part of it.
type heldListener struct {
	net.Listener
	crashing *sync.Mutex
}

func (l heldListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	l.crashing.Lock()
	defer l.crashing.Unlock()
	return c, err
}

// config returns the DialConfig of a client on a host.
func (s *site) config(host string) leat.DialConfig {
	return leat.DialConfig{Addrs: []string{addr}, Logger: logger(s.t).With("host", host),
		Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) { return s.net.Node(host).Dial(ctx, addr) }}
}

func (s *site) dial(host string) *leat.Log { return dial(s.t, s.config(host)) }

func dial(t *testing.T, cfg leat.DialConfig) *leat.Log {
	l, err := leat.Dial(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, l.Close()) })
	return l
}

// openTable returns the table "rows", which it creates if necessary.
func openTable(t *testing.T, l *leat.Log) *leat.Table {
	if _, err := l.CreateTopic(t.Context(), "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, Partitions: 2}); !errors.Is(err, leat.ErrTopicExists) {
		require.NoError(t, err)
	}
	rows, err := l.Table(t.Context(), "rows")
	require.NoError(t, err)
	return rows
}

// increment adds 1 to the length of a row.
func increment(tx *leat.Tx, rows *leat.Table, key string) error {
	value, _, err := tx.Get(rows, []byte(key))
	if err != nil {
		return err
	}
	return tx.Put(rows, []byte(key), append(slices.Clip(value), 'x'))
}

func count(t *testing.T, rows *leat.Table, key string) int {
	r, _, err := rows.Get(t.Context(), []byte(key))
	require.NoError(t, err)
	return len(r.Value)
}

// await returns how long, in virtual time, it took until done returned true.
func await(t *testing.T, what string, done func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	for ; !done(); time.Sleep(100 * time.Millisecond) {
		require.Less(t, time.Since(began), 5*time.Minute, "waiting for %s", what)
	}
	return time.Since(began)
}
