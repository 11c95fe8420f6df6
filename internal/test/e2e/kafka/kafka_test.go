package kafka

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// Closing the Log ends the connections, and ServeKafka returns ErrClosed.
func TestKafkaClose(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- log.ServeKafka(context.Background(), ln) }()
	c := kafkatest.Dial(t, ln.Addr().String())
	c.RoundTrip(kmsg.NewPtrApiVersionsRequest())
	wait := kmsg.NewPtrFetchRequest()
	wait.Version, wait.MaxBytes, wait.MinBytes, wait.MaxWaitMillis = 4, 1<<20, 1, 100_000
	wt := kmsg.NewFetchRequestTopic()
	wt.Topic, wt.Partitions = "t", []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()}
	wait.Topics = append(wait.Topics, wt)
	_, err = c.Write(kafkatest.Frame(wait))
	require.NoError(t, err)
	require.NoError(t, log.Close())
	c.AwaitClosed()
	require.ErrorIs(t, <-ended, leat.ErrClosed)

	ln, err = net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.ErrorIs(t, log.ServeKafka(context.Background(), ln), leat.ErrClosed)
	_, err = ln.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
}

// A context that is done before serving starts is not an error.
func TestKafkaWithEndedContext(t *testing.T) {
	log := leattest.New(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, log.ServeKafka(ctx, ln))
	_, err = ln.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
}

func TestKafkaInsecure(t *testing.T) {
	log := leattest.New(t)
	ln, err := net.Listen("tcp", "0.0.0.0:0")
	require.NoError(t, err)
	require.ErrorIs(t, log.ServeKafka(t.Context(), ln), leat.ErrInsecureListener)
	_, err = ln.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
	require.Error(t, log.ServeKafka(t.Context(), nil))

	for _, bad := range []leat.KafkaOption{leat.WithKafkaAdvertised("nowhere"), leat.WithKafkaAdvertised(":1"),
		leat.WithKafkaLimits(leat.KafkaLimits{Connections: -1}), leat.WithKafkaLimits(leat.KafkaLimits{MemoryBytes: 1})} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		require.Error(t, log.ServeKafka(t.Context(), ln, bad))
	}

	ln, err = net.Listen("tcp", "0.0.0.0:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- log.ServeKafka(ctx, ln, leat.WithKafkaInsecure(), nil) }()
	port := ln.Addr().(*net.TCPAddr).Port
	c := kafkatest.Dial(t, (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}).String())
	meta := c.RoundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse)
	require.Equal(t, "127.0.0.1", meta.Brokers[0].Host) // the address that the client connected to
	require.EqualValues(t, port, meta.Brokers[0].Port)
	cancel()
	require.NoError(t, <-ended)
}

// Metrics are summed over listeners and persist after the listeners close.
func TestKafkaMetricsOfListeners(t *testing.T) {
	log := leattest.New(t)
	require.Empty(t, log.Metrics().Kafka.APIs)
	for i := range 2 {
		addr := leattest.ServeKafka(t, log)
		c := kafkatest.Dial(t, addr)
		c.RoundTrip(kmsg.NewPtrApiVersionsRequest())
		require.Eventually(t, func() bool {
			m := log.Metrics().Kafka
			return len(m.APIs) == 1 && m.APIs[0].Requests == int64(i+1)
		}, 10*time.Second, time.Millisecond)
		m := log.Metrics().Kafka
		require.Equal(t, i+1, m.Connections)
		require.Equal(t, "ApiVersions", m.APIs[0].Name)
		require.EqualValues(t, i+1, m.APIs[0].Latency.Count)
		require.Positive(t, m.BytesIn)
		require.Positive(t, m.BytesOut)
	}
	require.NoError(t, log.Close())
	m := log.Metrics().Kafka
	require.Zero(t, m.Connections)
	require.EqualValues(t, 2, m.APIs[0].Requests)
	require.EqualValues(t, 2, m.Closed["listener"])
}
