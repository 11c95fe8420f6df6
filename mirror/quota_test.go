package mirror_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
)

const (
	quotaWindowBytes  = 50_000
	quotaFetchVersion = 11 // has no lookups, and no tags in its header
)

// withKafkaQuota returns an endpoint that withholds each response above quotaWindowBytes, until the quota is lifted.
func (s *site) withKafkaQuota() (_ mirror.Endpoint, lifted *atomic.Bool) {
	lifted = new(atomic.Bool)
	s.link.hidesClock.Store(true)
	return mirror.Remote(kgo.SeedBrokers(siteAddr), upTo(kmsg.Fetch, quotaFetchVersion),
		kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := s.link.dial(ctx, network, addr)
			return &quotaConn{Conn: c, lifted: lifted}, err
		})), lifted
}

type quotaConn struct {
	net.Conn
	lifted   *atomic.Bool
	response bytes.Buffer
}

func (c *quotaConn) Read(b []byte) (int, error) {
	if c.response.Len() == 0 {
		var size uint32
		if err := binary.Read(c.Conn, binary.BigEndian, &size); err != nil {
			return 0, err
		}
		body := make([]byte, size)
		if _, err := io.ReadFull(c.Conn, body); err != nil {
			return 0, err
		}
		if size > quotaWindowBytes && !c.lifted.Load() {
			body = (&kmsg.FetchResponse{Version: quotaFetchVersion, ThrottleMillis: 6000}).AppendTo(body[:4])
		}
		c.response.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}
	return c.response.Read(b)
}

func TestBatchAboveTheQuotaStopsOnlyItsPartition(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		w.source.add(0, padded([]string{"0"}, 2*quotaWindowBytes)...)
		w.source.add(1, "0")
		source, lifted := w.source.withKafkaQuota()
		m := run(t, source, mirror.Local(w.target.Log), w.config())
		time.Sleep(2 * time.Minute)
		for i := 1; i < 20; i++ {
			require.ErrorContains(t, m.partition(0).Err, "consumer_byte_rate")
			require.NoError(t, m.partition(1).Err)
			require.NoError(t, m.partition(2).Err)
			require.Equal(t, numbers(0, i), w.target.copies(1))
			w.source.add(1, numbers(i, i+1)...)
			time.Sleep(15 * time.Second)
		}
		lifted.Store(true)
		require.NoError(t, m.tryFlush(time.Minute))
		assert.Len(t, w.target.copies(0), 1)
		assert.NoError(t, m.Status().Err())
	})
}

func TestForeignBatchAboveTheTargetsQuotaStopsNoNewMirror(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.target.create("out", leat.TopicConfig{})
		w.target.write(leat.Record{Topic: "out", Value: []byte(padded([]string{"0"}, 2*quotaWindowBytes)[0])})
		w.source.add(0, "1")
		target, _ := w.target.withKafkaQuota()
		run(t, mirror.Local(w.source.Log), target, w.config()).flush()
		assert.Equal(t, numbers(0, 2), unpadded(w.target.copies(0)))
	})
}
