package kafka

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// A client sends one request at a time over random connections of a pool. It abandons some requests,
// which the network delivers after later ones. No request that the client waits for fails, and no
// abandoned request changes an offset or a transaction.
func TestPooledClientModel(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newPooledClient(t, seed)
				for range 150 {
					c.step()
				}
				require.Positive(t, c.log.Metrics().Kafka.Closed["late"])
			})
		})
	}
}

// Requests pipelined behind a possibly late request all get responses, in order.
func TestPipelinedRequestsOverOlderConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPooledClient(t, 0)
		older, newer := c.dial(), c.dial()
		time.Sleep(time.Second)
		c.check(newer.RoundTrip(commitRequest(0, 9)))
		for offset := range int64(5) {
			older.Send(commitRequest(0, offset))
			time.Sleep(time.Millisecond)
		}
		for range 5 {
			c.check(older.Receive(commitRequest(0, 0)))
		}
		require.EqualValues(t, 4, c.state().offsets[0])
	})
}

type pooledClient struct {
	t    *testing.T
	rng  *rand.Rand
	log  *leat.Log
	dial func() *kafkatest.Conn

	pool     []*kafkatest.Conn
	observer *kafkatest.Conn
	held     []heldRequests

	producer int64
	epoch    int16
	want     coordinatorState
}

// heldRequests are abandoned requests that the network has not delivered yet.
type heldRequests struct {
	conn      *kafkatest.Conn
	frames    []byte
	abandoned time.Time
}

type coordinatorState struct {
	offsets [2]int64
	txn     string
	epoch   int16
}

// newPooledClient serves a Log on a simulated network, with TLS for odd seeds.
func newPooledClient(t *testing.T, seed uint64) *pooledClient {
	const addr = "broker:9092"
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true})
	require.NoError(t, err)
	_, err = log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	network := faultnet.New(seed)
	ln, err := network.Node("broker").Listen(addr)
	require.NoError(t, err)
	options := []leat.KafkaOption{leat.WithKafkaInsecure(), leat.WithKafkaAdvertised(addr),
		leat.WithKafkaLimits(leat.KafkaLimits{IdleTimeout: 24 * time.Hour})}
	var clientTLS *tls.Config
	if seed%2 == 1 {
		authority := certtest.New(t)
		cert, _, _ := authority.Sign(t)
		options = append(options, leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}}))
		clientTLS = &tls.Config{RootCAs: authority.Pool, ServerName: "127.0.0.1"}
	}
	served := make(chan error, 1)
	go func() { served <- log.ServeKafka(t.Context(), ln, options...) }()
	t.Cleanup(func() {
		require.NoError(t, <-served)
		require.NoError(t, log.Close())
	})

	c := &pooledClient{t: t, rng: rand.New(rand.NewPCG(seed, 17)), log: log}
	c.dial = func() *kafkatest.Conn {
		time.Sleep(time.Millisecond)
		raw, err := network.Node("client").Dial(context.Background(), addr)
		require.NoError(t, err)
		if clientTLS != nil {
			raw = tls.Client(raw, clientTLS)
		}
		conn := kafkatest.Wrap(t, raw)
		require.NoError(t, conn.SetDeadline(time.Now().Add(24*time.Hour)))
		conn.RoundTrip(kmsg.NewPtrApiVersionsRequest())
		return conn
	}
	c.observer = c.dial()
	c.check(c.observer.RoundTrip(commitRequest(0, 0)))
	c.check(c.observer.RoundTrip(commitRequest(1, 0)))
	c.check(c.observer.RoundTrip(initRequest()))
	c.want = c.state()
	return c
}

func commitRequest(partition int32, offset int64) kmsg.Request {
	return &kmsg.OffsetCommitRequest{Version: 2, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset}}}}}
}

func initRequest() kmsg.Request {
	return &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: new("id"), TransactionTimeoutMillis: 900_000, ProducerID: -1, ProducerEpoch: -1}
}

func (c *pooledClient) step() {
	time.Sleep(time.Millisecond << c.rng.IntN(10))
	switch n := c.rng.IntN(10); {
	case n < 4: // offsets move in both directions, and a retry may carry another offset
		partition := c.rng.Int32N(2)
		c.send(func() kmsg.Request {
			c.want.offsets[partition] = c.rng.Int64N(5)
			return commitRequest(partition, c.want.offsets[partition])
		})
	case n < 8:
		req := c.nextOfTransaction()
		c.send(func() kmsg.Request { return req })
	case len(c.held) > 0:
		c.deliver(c.rng.IntN(len(c.held)))
	}
	require.Equal(c.t, c.want, c.state())
}

// nextOfTransaction returns the next request of transaction protocol version 1 and records its
// expected effect.
func (c *pooledClient) nextOfTransaction() kmsg.Request {
	switch ongoing, n := c.want.txn == "Ongoing", c.rng.IntN(8); {
	case ongoing && n < 3:
		c.want.txn = "CompleteCommit"
		return &kmsg.EndTxnRequest{Version: 1, TransactionalID: "id", ProducerID: c.producer, ProducerEpoch: c.epoch, Commit: true}
	case ongoing && n < 5:
		c.want.txn = "CompleteAbort"
		return &kmsg.EndTxnRequest{Version: 1, TransactionalID: "id", ProducerID: c.producer, ProducerEpoch: c.epoch}
	case !ongoing && n == 0:
		c.want.txn = "Empty"
		c.want.epoch++
		return initRequest()
	case n%2 == 0:
		c.want.txn = "Ongoing"
		return &kmsg.AddOffsetsToTxnRequest{Version: 1, TransactionalID: "id", ProducerID: c.producer, ProducerEpoch: c.epoch, Group: "g"}
	}
	c.want.txn = "Ongoing"
	return &kmsg.AddPartitionsToTxnRequest{Version: 1, TransactionalID: "id", ProducerID: c.producer, ProducerEpoch: c.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{c.rng.Int32N(2)}}}}
}

// send sends requests until one gets a response. The network delays the earlier attempts.
func (c *pooledClient) send(next func() kmsg.Request) {
	for {
		for len(c.pool) < 3 {
			c.pool = append(c.pool, c.dial())
		}
		i := c.rng.IntN(len(c.pool))
		conn := c.pool[i]
		if c.rng.IntN(5) > 0 {
			c.check(conn.RoundTrip(next()))
			return
		}
		var frames []byte
		for range 1 + c.rng.IntN(2) {
			frames = append(frames, kafkatest.Frame(next())...)
		}
		time.Sleep(time.Millisecond << c.rng.IntN(12)) // the client's timeout
		c.pool = slices.Delete(c.pool, i, i+1)
		c.held = append(c.held, heldRequests{conn, frames, time.Now()})
		time.Sleep(time.Millisecond)
	}
}

// deliver delivers abandoned requests. The disconnect follows after a delay.
func (c *pooledClient) deliver(i int) {
	h := c.held[i]
	c.held = slices.Delete(c.held, i, i+1)
	_, err := h.conn.Write(h.frames)
	require.NoError(c.t, err)
	time.Sleep(time.Duration(c.rng.Int64N(int64(min(max(time.Since(h.abandoned)/8, 5*time.Millisecond), 250*time.Millisecond)))))
	_ = h.conn.Close() // with TLS it fails if the broker has closed the connection
	time.Sleep(time.Second)
}

func (c *pooledClient) check(resp kmsg.Response) {
	switch resp := resp.(type) {
	case *kmsg.OffsetCommitResponse:
		require.Zero(c.t, resp.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.InitProducerIDResponse:
		require.Zero(c.t, resp.ErrorCode)
		c.producer, c.epoch = resp.ProducerID, resp.ProducerEpoch
	case *kmsg.AddPartitionsToTxnResponse:
		require.Zero(c.t, resp.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.AddOffsetsToTxnResponse:
		require.Zero(c.t, resp.ErrorCode)
	case *kmsg.EndTxnResponse:
		require.Zero(c.t, resp.ErrorCode)
	}
}

func (c *pooledClient) state() (s coordinatorState) {
	offsets, err := c.log.GroupOffsets(c.t.Context(), "g")
	require.NoError(c.t, err)
	for tp, o := range offsets {
		s.offsets[tp.Partition] = int64(o.Offset)
	}
	txn := c.observer.RoundTrip(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"id"}}).(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
	s.txn, s.epoch = txn.State, txn.ProducerEpoch
	return s
}
