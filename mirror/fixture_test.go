package mirror_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/mirror"
)

const (
	group       = "leat-mirror.m"
	targetGroup = "leat-mirror-checkpoints.m"
)

// world is a source and a target on virtual time. The mirror "m" copies the topic "in" to "out".
type world struct {
	t              *testing.T
	exactlyOnce    bool
	source, target *site
	logs           *logBuffer
}

func inWorld(t *testing.T, exactlyOnce bool, test func(t *testing.T, w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(t, &world{t: t, exactlyOnce: exactlyOnce, source: newSite(t), target: newSite(t), logs: new(logBuffer)})
	})
}

func inBothModes(t *testing.T, test func(t *testing.T, w *world)) {
	t.Parallel()
	t.Run("at-least-once", func(t *testing.T) { inWorld(t, false, test) })
	t.Run("exactly-once", func(t *testing.T) { inWorld(t, true, test) })
}

func (w *world) config() mirror.Config {
	return mirror.Config{Name: "m", Topics: map[string]string{"in": "out"}, ExactlyOnce: w.exactlyOnce,
		Logger: slog.New(slog.NewTextHandler(io.MultiWriter(w.logs, w.t.Output()), nil))}
}

// start runs a mirror that reaches both sites over their links.
func (w *world) start(changes ...func(*mirror.Config)) *running {
	cfg := w.config()
	for _, change := range changes {
		change(&cfg)
	}
	return run(w.t, w.source.link.endpoint(), w.target.link.endpoint(), cfg)
}

// crash ends a mirror without any further request, as if its machine had lost power.
func (w *world) crash(m *running) {
	w.source.link.cut()
	w.target.link.cut()
	m.stop()
	w.source.link.restore()
	w.target.link.restore()
}

// running is a mirror with the goroutine of its Run.
type running struct {
	*mirror.Mirror
	t    *testing.T
	stop func()
}

func run(t *testing.T, source, target mirror.Endpoint, cfg mirror.Config, prepare ...func(*mirror.Mirror)) *running {
	m, err := mirror.New(source, target, cfg)
	require.NoError(t, err)
	for _, f := range prepare {
		f(m)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	r := &running{m, t, sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			assert.ErrorIs(t, err, leat.ErrClosed)
		}
	})}
	t.Cleanup(r.stop)
	return r
}

func (m *running) tryFlush(within time.Duration) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), within)
	defer cancel()
	return m.Flush(ctx)
}

func (m *running) flush() {
	m.t.Helper()
	require.NoError(m.t, m.tryFlush(5*time.Minute))
}

func (m *running) partition(n int) mirror.PartitionStatus { return m.Status().Partitions[n] }

// await waits for a condition, and returns the virtual time that it took.
func await(t *testing.T, what string, holds func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	for !holds() {
		require.Less(t, time.Since(began), 5*time.Minute, what)
		time.Sleep(100 * time.Millisecond)
	}
	return time.Since(began)
}

type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

const siteAddr = "site:9092"

// site is a standalone Log with a Kafka listener.
type site struct {
	*leat.Log
	t       *testing.T
	cfg     leat.Config
	disk    *faultdisk.Disk
	link    *link
	options []leat.KafkaOption
	serving sync.WaitGroup
}

func newSite(t *testing.T) *site {
	s := &site{t: t, disk: faultdisk.New(1), link: &link{net: faultnet.New(testenv.Seed())}}
	s.cfg = leat.Config{Dir: "data", Logger: slog.New(slog.DiscardHandler), MemTableBytes: 1 << 20, CacheBytes: 1 << 20, TailCacheBytes: 1 << 20}
	s.cfg.TopicDefaults.Retention, s.cfg.Groups.OffsetsRetention = 7*day, 7*day // as in Kafka
	s.open()
	t.Cleanup(s.close)
	return s
}

func (s *site) open() {
	var err error
	seam.Of(&s.cfg).FS = s.disk.FS()
	s.Log, err = leat.Open(s.t.Context(), s.cfg)
	require.NoError(s.t, err)
	ln, err := s.link.net.Node("site").Listen(siteAddr)
	require.NoError(s.t, err)
	log, options := s.Log, append(slices.Clip(s.options), leat.WithKafkaInsecure(), leat.WithKafkaAdvertised(siteAddr))
	s.serving.Go(func() { assert.Error(s.t, log.ServeKafka(context.Background(), ln, options...)) })
}

func (s *site) close() {
	require.NoError(s.t, s.Close())
	s.serving.Wait()
}

// restart replaces the listener's options. Without any, it turns authentication off.
func (s *site) restart(options ...leat.KafkaOption) {
	s.close()
	if len(options) == 0 {
		options = []leat.KafkaOption{leat.WithKafkaNoAuthentication()}
	}
	s.options = options
	s.open()
}

// backUp returns a function that replaces the Log by its present state, and calls meanwhile before clients can connect.
func (s *site) backUp() (restore func(meanwhile func())) {
	require.NoError(s.t, s.Checkpoint(s.t.Context(), "backup"))
	return func(meanwhile func()) {
		s.link.refuse(true)
		s.cfg.Dir = "backup"
		s.restart()
		meanwhile()
		s.link.refuse(false)
	}
}

func (s *site) create(name string, cfg leat.TopicConfig) *leat.Topic {
	return fixture.CreateTopic(s.t, s.Log, name, cfg)
}

func (s *site) alter(name string, change func(*leat.TopicConfig)) {
	require.NoError(s.t, s.AlterTopic(s.t.Context(), name, change))
}

func (s *site) grow(name string, partitions int) {
	require.NoError(s.t, s.AddPartitions(s.t.Context(), name, partitions))
}

// write stores records, in the partitions that they name.
func (s *site) write(records ...leat.Record) {
	s.t.Helper()
	p, err := s.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(s.t, err)
	_, err = p.ProduceSync(s.t.Context(), records...)
	require.NoError(s.t, err)
	require.NoError(s.t, p.Close())
}

// add stores values in a partition of the topic "in".
func (s *site) add(partition int32, values ...string) {
	s.t.Helper()
	var records []leat.Record
	for _, v := range values {
		records = append(records, leat.Record{Topic: "in", Partition: partition, Value: []byte(v)})
	}
	s.write(records...)
}

// put stores a value under a key in the topic "in".
func (s *site) put(key, value string) {
	s.t.Helper()
	s.write(leat.Record{Topic: "in", Key: []byte(key), Value: []byte(value)})
}

// compact compacts the topic "in".
func (s *site) compact() {
	s.t.Helper()
	in, err := s.Topic(s.t.Context(), "in")
	require.NoError(s.t, err)
	_, err = in.Compact(s.t.Context())
	require.NoError(s.t, err)
}

func (s *site) read(topic string, partitions ...int32) []leat.Record {
	if topic == "in" {
		synctest.Wait() // a deletion at this instant would overtake the consumer
	}
	return read(s.t, s.Log, topic, partitions...)
}

// copies returns the values in a partition of the topic "out".
func (s *site) copies(partition int32) []string { return valuesOf(s.read("out", partition)) }

// client returns a Kafka client that has a link of its own.
func (s *site) client(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(siteAddr), kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		return s.link.net.Node("client").Dial(ctx, addr)
	}))...)
	require.NoError(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

// read returns the committed records of a topic.
func read(t *testing.T, log *leat.Log, topic string, partitions ...int32) (all []leat.Record) {
	t.Helper()
	c, err := log.NewConsumer(leat.Assign(topic, partitions...))
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		all = append(all, r)
	}
	return all
}

// numbers returns the values [from, to).
func numbers(from, to int) (values []string) {
	for i := from; i < to; i++ {
		values = append(values, strconv.Itoa(i))
	}
	return values
}

// padded returns values with incompressible padding.
func padded(values []string, size int) (out []string) {
	random := rand.NewChaCha8([32]byte{})
	for _, v := range values {
		padding := make([]byte, size-len(v)-1)
		_, _ = random.Read(padding) // cannot fail
		out = append(out, v+" "+string(padding))
	}
	return out
}

func unpadded(values []string) (out []string) {
	for _, v := range values {
		v, _, _ = strings.Cut(v, " ")
		out = append(out, v)
	}
	return out
}

// firsts returns the first occurrence of each value.
func firsts(values []string) (out []string) {
	seen := make(map[string]bool)
	for _, v := range values {
		if !seen[v] {
			seen[v], out = true, append(out, v)
		}
	}
	return out
}

// link is the way of mirrors to a site. After a cut, its old connections stay silent, as behind a NAT that has forgotten them.
type link struct {
	net *faultnet.Network

	mu         sync.Mutex
	generation int
	refused    bool
	hidesClock atomic.Bool    // the site does not report its time, like Kafka
	byteTime   atomic.Int64   // nanoseconds for each byte of each connection
	trap       func(kmsg.Key) // called before each request is sent
}

func (l *link) endpoint(options ...kgo.Opt) mirror.Endpoint {
	return mirror.Remote(append(options, kgo.SeedBrokers(siteAddr), kgo.Dialer(l.dial))...)
}

func (l *link) host() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprint("mirror", l.generation)
}

func (l *link) cut()           { l.net.Isolate(l.host()) }
func (l *link) loseResponses() { l.net.CutOneWay("site", l.host()) }

func (l *link) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.generation++
}

func (l *link) refuse(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refused = on
}

// before calls fault just before the next request of an API is sent. The channel is closed afterwards.
func (l *link) before(api kmsg.Key, fault func()) <-chan struct{} {
	sprung := make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trap = func(key kmsg.Key) {
		l.mu.Lock()
		hit := key == api && l.trap != nil
		if hit {
			l.trap = nil
		}
		l.mu.Unlock()
		if hit {
			fault()
			close(sprung)
		}
	}
	return sprung
}

func (l *link) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	l.mu.Lock()
	refused := l.refused
	l.mu.Unlock()
	if refused {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	c, err := l.net.Node(l.host()).Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &trappedConn{Conn: c, link: l}, nil
}

type trappedConn struct {
	net.Conn
	link *link
	left int // of the current request
}

func (c *trappedConn) Write(b []byte) (int, error) {
	if c.left == 0 {
		c.left = 4 + int(binary.BigEndian.Uint32(b))
		c.link.mu.Lock()
		trap := c.link.trap
		c.link.mu.Unlock()
		if trap != nil {
			trap(kmsg.Key(binary.BigEndian.Uint16(b[4:])))
		}
	}
	if name := []byte(properties.NodeTime); c.link.hidesClock.Load() {
		b = bytes.ReplaceAll(b, name, bytes.ToUpper(name))
	}
	c.left -= len(b)
	time.Sleep(time.Duration(c.link.byteTime.Load() * int64(len(b))))
	return c.Conn.Write(b)
}

func (c *trappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 32<<10)])
	time.Sleep(time.Duration(c.link.byteTime.Load() * int64(n)))
	return n, err
}

func valuesOf(records []leat.Record) (values []string) {
	for _, r := range records {
		values = append(values, string(r.Value))
	}
	return values
}
