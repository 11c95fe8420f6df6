package kafka

import (
	"bytes"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// The maximum number of idle connections does not disturb an active client and uses little memory,
// counting both ends of each connection.
func TestManyIdleConnections(t *testing.T) {
	testenv.SoakOnly(t, "opens thousands of connections")
	const (
		most    = 10_000
		spare   = 5_000 // descriptors used elsewhere or reserved for storage
		perConn = 32 << 10
	)
	n := most
	if limit := openfiles.Limit(); limit < 2*most+spare {
		n = (limit - spare) / 2
		t.Logf("%d files may be open: %d connections", limit, n)
	}
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaLimits(leat.KafkaLimits{Connections: most + 100, ConnectionsPerAddr: most + 100}))
	usage := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapInuse + m.StackInuse)
	}
	before := usage()
	versions := kafkatest.Frame(kmsg.NewPtrApiVersionsRequest())
	kafkatest.WithGoodClient(t, addr, "t", int64(n)*perConn+64<<20, func() {
		conns := make([]*kafkatest.Conn, n)
		for i := range conns {
			conns[i] = kafkatest.Dial(t, addr)
			if i%2 == 0 { // half of them have sent a request
				_, err := conns[i].Write(versions)
				require.NoError(t, err)
				conns[i].ReceiveBody()
			}
		}
		require.Less(t, usage()-before, int64(n)*perConn+64<<20)
		for _, c := range conns {
			require.NoError(t, c.Close())
		}
	})
}

// If a client does not read its responses, its requests do not pile up and its connection is
// closed.
func TestUnreadResponsesCloseConnection(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	for range 500 {
		_, err := log.CreateTopic(t.Context(), strings.Repeat("x", 200)+time.Now().Format("150405.000000000"), leat.TopicConfig{})
		require.NoError(t, err)
	}
	addr := leattest.ServeKafka(t, log, leat.WithKafkaLimits(leat.KafkaLimits{RequestTimeout: time.Second, InFlight: 4}))
	all := kmsg.NewPtrMetadataRequest()
	all.Version, all.Topics = 1, nil
	one := kafkatest.Frame(all)
	kafkatest.WithGoodClient(t, addr, "t", kafkatest.MaxHeapGrowth, func() {
		c := kafkatest.Dial(t, addr)
		var sent int
		for sent < 1_000_000 {
			n, err := c.Write(bytes.Repeat(one, 1000))
			sent += n / len(one)
			if err != nil {
				break // the connection was closed
			}
		}
		require.Less(t, sent, 1_000_000)
	})
}

// A length prefix without the frame's bytes allocates no memory.
func TestFrameLengthAloneAllocatesNothing(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaLimits(leat.KafkaLimits{RequestTimeout: 5 * time.Second}))
	kafkatest.WithGoodClient(t, addr, "t", kafkatest.MaxHeapGrowth, func() {
		for range 200 {
			_, err := kafkatest.Dial(t, addr).Write([]byte{0x06, 0, 0, 0, 0, 0, 0, 13}) // 96 MiB
			require.NoError(t, err)
		}
		time.Sleep(200 * time.Millisecond) // the server has read all the prefixes by now
	})
}

func TestConnectionLimits(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaLimits(leat.KafkaLimits{Connections: 20, ConnectionsPerAddr: 10, IdleTimeout: 500 * time.Millisecond}))
	versions := kmsg.NewPtrApiVersionsRequest()
	var conns []*kafkatest.Conn
	for range 10 {
		c := kafkatest.Dial(t, addr)
		c.RoundTrip(versions)
		conns = append(conns, c)
	}
	kafkatest.Dial(t, addr).AwaitClosed()
	for _, c := range conns { // they are idle now
		c.AwaitClosed()
	}
	require.Eventually(t, func() bool { // new connections are accepted again
		c := kafkatest.Dial(t, addr)
		_, err := c.Write(kafkatest.Frame(versions))
		n, _ := io.ReadFull(c, make([]byte, 4))
		return err == nil && n == 4
	}, 10*time.Second, 10*time.Millisecond)
}
