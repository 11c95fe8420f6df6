package mirror_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/mirror"
)

// thin is a link of 64 kbit/s.
var thin = faultnet.Conditions{BytesPerSecond: 8000, Latency: 100 * time.Millisecond}

// meter counts the traffic to a site. Each connection has its own queue, which stands for its socket's send buffer.
type meter struct {
	*site
	sharesQueue  bool // all connections have one queue instead, to which each adds up to 256 KiB
	bytes, dials atomic.Int64
	producing    atomic.Pointer[string] // the host of the connection with the last large write
}

func (m *meter) options() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(siteAddr), kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		host := fmt.Sprint("metered", m.dials.Add(1))
		if m.sharesQueue {
			host = m.link.host()
		}
		c, err := m.link.net.Node(host).Dial(ctx, addr)
		if err == nil && m.sharesQueue {
			err = handshake(ctx, c)
		}
		return meteredConn{c, m, host}, err
	})}
}

// handshake makes a round trip through the queues, which faultnet's Dial bypasses.
func handshake(ctx context.Context, c net.Conn) error {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	var size int32
	_, writeErr := c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 0))
	sizeErr := binary.Read(c, binary.BigEndian, &size)
	_, readErr := io.CopyN(io.Discard, c, int64(size))
	if !stop() {
		return &net.OpError{Op: "dial", Err: ctx.Err()}
	}
	return errors.Join(writeErr, sizeErr, readErr)
}

type meteredConn struct {
	net.Conn
	meter *meter
	host  string
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.meter.bytes.Add(int64(n))
	return n, err
}

func (c meteredConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if c.meter.bytes.Add(int64(n)); n > 10_000 {
		c.meter.producing.Store(&c.host)
	}
	return n, err
}

// startOver runs a mirror beside one site, which reaches the other through hub.
func (w *world) startOver(hub *meter, cfg mirror.Config, options ...kgo.Opt) *running {
	remote := mirror.Remote(append(hub.options(), options...)...)
	if hub.site == w.source {
		return run(w.t, remote, mirror.Local(w.target.Log), cfg)
	}
	return run(w.t, mirror.Local(w.source.Log), remote, cfg)
}

func inBothDirections(t *testing.T, test func(t *testing.T, w *world, hub *meter)) {
	t.Parallel()
	t.Run("sending", func(t *testing.T) {
		inBothModes(t, func(t *testing.T, w *world) { test(t, w, &meter{site: w.target}) })
	})
	t.Run("pulling", func(t *testing.T) {
		inBothModes(t, func(t *testing.T, w *world) { test(t, w, &meter{site: w.source}) })
	})
}

// upTo limits the version of one API, in addition to the mirror's own limits.
func upTo(api kmsg.Key, version int16) kgo.Opt {
	versions := kversion.V4_0_0()
	versions.SetMaxKeyVersion(int16(api), version)
	return kgo.MaxVersions(versions)
}

func TestLargestRecordCrossesThinLink(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0", padded([]string{"1"}, 1_040_000)[0], "2")
		hub.link.net.SlowAll(thin)
		m := w.startOver(hub, w.config(), upTo(kmsg.Produce, 11)) // a transaction's time then starts before its first batch
		require.NoError(t, m.tryFlush(6*time.Minute))
		assert.Equal(t, numbers(0, 3), unpadded(w.target.copies(0)))
		if !w.exactlyOnce || hub.site == w.source {
			assert.Less(t, hub.bytes.Load(), int64(1_200_000), "the record crosses once")
			assert.Zero(t, m.Status().Failures)
			return
		}
		time.Sleep(20 * time.Minute)
		described, err := kadm.NewClient(w.target.client()).DescribeTransactions(t.Context(), group)
		require.NoError(t, err)
		assert.EqualValues(t, 10_000, described[group].TimeoutMillis, "the longer timeout has ended")
	})
}

func TestLargeRecordsCrossSharedQueue(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", leat.TopicConfig{})
		for _, value := range padded(numbers(0, 2), 900_000) {
			w.source.add(0, value)
		}
		hub.sharesQueue = true
		hub.link.net.SlowAll(faultnet.Conditions{BytesPerSecond: 4200, Latency: thin.Latency}) // the queue exceeds a minute
		m := w.startOver(hub, w.config())
		require.NoError(t, m.tryFlush(30*time.Minute))
		assert.Equal(t, numbers(0, 2), unpadded(w.target.copies(0)))
		assert.Less(t, hub.bytes.Load(), int64(4_000_000), "one record may cross twice, and one be read to verify it")
		if hub.site == w.source && !w.exactlyOnce {
			time.Sleep(11 * time.Minute)
			w.crash(m)
			hub.link.net.Fast()
			w.source.add(0, "2")
			assert.NoError(t, w.start().tryFlush(30*time.Second), "the longer session has ended")
		}
	})
}

func TestOutageDuringLargeRequestEndsSoon(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		m.flush()
		sprung := w.target.link.before(kmsg.Produce, w.target.link.loseResponses)
		w.source.add(0, padded([]string{"0"}, 900_000)...)
		<-sprung
		time.Sleep(40 * time.Second)
		require.Error(t, m.Status().Err())
		w.target.link.restore()
		require.NoError(t, m.tryFlush(30*time.Second))
		assert.Equal(t, numbers(0, 1), unpadded(w.target.copies(0)))
	})
}

func TestLinkThatBecomesThinRepeatsNothing(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 200), 10_000)...)
		m := w.startOver(hub, w.config())
		m.flush()
		hub.link.net.SlowAll(thin)
		w.source.add(0, padded(numbers(200, 400), 10_000)...)
		require.NoError(t, m.tryFlush(20*time.Minute))
		assert.Equal(t, numbers(0, 400), unpadded(w.target.copies(0)))
	})
}

func TestResumeOnThinLinkDownloadsNoBatch(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 900), 1000)...)
		m := w.start()
		m.flush()
		m.stop()
		hub.link.net.SlowAll(thin)
		w.source.add(0, "900")
		require.NoError(t, w.startOver(hub, w.config()).tryFlush(30*time.Second))
		assert.Less(t, hub.bytes.Load(), int64(30_000))
	})
}

func TestResumeOnFlappingLinkCopiesBetweenVerifications(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		const partitions = 8
		w.source.create("in", leat.TopicConfig{Partitions: partitions})
		for n := range int32(partitions) {
			w.source.add(n, padded([]string{"0"}, 150_000)...) // the link lasts for three of them
		}
		m := w.start()
		m.flush()
		m.stop()
		for n := range int32(partitions) {
			w.source.add(n, "1")
		}
		hub := &meter{site: w.source, sharesQueue: true}
		hub.link.net.SlowAll(thin)
		m = w.startOver(hub, w.config(), upTo(kmsg.Fetch, 11)) // returns whole batches, like Kafka
		for periods := 0; m.Status().Records < partitions; periods++ {
			require.Less(t, periods, 20, "copied %d", m.Status().Records)
			time.Sleep(time.Minute)
			hub.link.cut()
			time.Sleep(30 * time.Second)
			hub.link.restore()
		}
		m.flush()
		for n := range int32(partitions) {
			assert.Equal(t, numbers(0, 2), firsts(unpadded(w.target.copies(n))))
		}
	})
}

func TestLargeRecordsCrossFlappingLink(t *testing.T) {
	testenv.SkipUnderRace(t, "it moves megabytes in small pieces")
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		const records = 3
		w.source.create("in", leat.TopicConfig{})
		for _, value := range padded(numbers(0, records), 600_000) { // the link lasts for one of them, and not for two
			w.source.add(0, value)
		}
		hub.sharesQueue = true
		hub.link.net.SlowAll(thin)
		m := w.startOver(hub, w.config())
		for periods := 0; m.Status().Records < records; periods++ {
			require.Less(t, periods, 10, "copied %d", m.Status().Records)
			time.Sleep(2 * time.Minute)
			hub.link.cut()
			time.Sleep(time.Minute)
			hub.link.restore()
		}
		assert.Equal(t, numbers(0, records), unpadded(w.target.copies(0)))
	})
}

func TestSilentConnectionAfterLargeBatchRepeatsNothing(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		hub := &meter{site: w.target}
		m := w.startOver(hub, w.config())
		w.source.add(0, padded([]string{"0"}, 500_000)...)
		m.flush()
		hub.link.net.CutOneWay("site", *hub.producing.Load())
		w.source.add(0, "1")
		require.NoError(t, m.tryFlush(20*time.Second))
		assert.Equal(t, numbers(0, 2), unpadded(w.target.copies(0)))
	})
}

func TestQuotaIsNoFault(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		const records, size, quota = 400, 10_000, 20_000
		_, err := kadm.NewClient(hub.client()).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "client-id"}},
			Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: quota}, {Key: "consumer_byte_rate", Value: quota}}}})
		require.NoError(t, err)
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, records), size)...)
		m := w.startOver(hub, w.config())
		require.NoError(t, m.tryFlush(records*size/quota*time.Second*5/4))
		assert.Equal(t, numbers(0, records), unpadded(w.target.copies(0)))
		assert.Zero(t, m.Status().Failures)
	})
}

func TestThrottledVerificationIsNoFault(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded([]string{"0"}, 20_000)...)
		_, err := kadm.NewClient(w.target.client()).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "client-id"}},
			Ops: []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1000}}}})
		require.NoError(t, err)
		for range 3 { // the second run exhausts the quota
			m := w.start()
			m.flush()
			m.stop()
			assert.Zero(t, m.Status().Failures)
		}
	})
}

// commitConn fails a test if a commit would exceed a batch of Kafka's offsets topic.
type commitConn struct {
	net.Conn
	t       *testing.T
	request []byte
}

func (c *commitConn) Write(b []byte) (int, error) {
	if c.request = append(c.request, b...); len(c.request) == 4+int(binary.BigEndian.Uint32(c.request)) {
		const keyBytes = 500 // with the names of this test
		assert.Less(c.t, len(c.request)+keyBytes*strings.Count(string(c.request), `"epoch"`), 1<<20)
		c.request = nil
	}
	return c.Conn.Write(b)
}

func TestCommitsFitKafkasBatchLimit(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		const partitions = 1200
		cfg, topic := w.config(), strings.Repeat("t", 249)
		cfg.Name, cfg.Topics = strings.Repeat("m", 200), map[string]string{topic: ""}
		w.source.create(topic, leat.TopicConfig{Partitions: partitions})
		var records []leat.Record
		for n := range int32(partitions) {
			records = append(records, leat.Record{Topic: topic, Partition: n})
		}
		w.source.write(records...)
		checked := func(s *site) mirror.Endpoint {
			return mirror.Remote(kgo.SeedBrokers(siteAddr), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := s.link.dial(ctx, network, addr)
				return &commitConn{Conn: c, t: t}, err
			}))
		}
		run(t, checked(w.source), checked(w.target), cfg).flush()
		for s, prefix := range map[*site]string{w.source: "leat-mirror.", w.target: "leat-mirror-checkpoints."} {
			offsets, err := s.GroupOffsets(t.Context(), prefix+cfg.Name)
			require.NoError(t, err)
			assert.Equal(t, partitions, len(offsets))
		}
	})
}

func TestSourceWithoutFreeFetchSession(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.restart(leat.WithKafkaLimits(leat.KafkaLimits{FetchSessionPartitions: 2}))
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		m := w.start()
		m.flush()
		w.source.grow("in", 3) // the broker ends the session, and grants no other
		for n := range int32(3) {
			w.source.add(n, "value")
			m.flush()
		}
		assert.Len(t, w.target.read("out"), 3)
		assert.Zero(t, m.Status().Failures)
	})
}

func TestStandbyThatJoinsDelaysNoRecordOnMeteredLink(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		metered := func(c *mirror.Config) { c.PollInterval = 5 * time.Minute }
		m := w.start(metered)
		m.flush()
		standby := w.start(metered)
		for i := range 8 {
			time.Sleep(time.Minute)
			w.source.add(0, fmt.Sprint(i))
			require.NoError(t, m.tryFlush(5*time.Second))
		}
		assert.Equal(t, mirror.Standby, standby.Status().Role)
	})
}
