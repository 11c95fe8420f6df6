package kafka

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestTLS(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	authority := certtest.New(t)
	cert, _, _ := authority.Sign(t)
	pool := authority.Pool
	addr := leattest.ServeKafka(t, log,
		leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert}),
		leat.WithKafkaLimits(leat.KafkaLimits{RequestTimeout: time.Second}))
	ctx := kafkatest.Context(t)
	good := kafkatest.Client(t, addr, kgo.DialTLSConfig(&tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	value := make([]byte, 700_000) // larger than one response chunk
	for range 3 {
		require.NoError(t, good.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: value}).FirstErr())
	}
	for _, r := range kafkatest.Consume(ctx, t, good, 3) {
		require.Len(t, r.Value, len(value))
	}

	plain := kafkatest.Dial(t, addr) // the Kafka protocol in plaintext
	_, err = plain.Write(kafkatest.Frame(kmsg.NewPtrApiVersionsRequest()))
	require.NoError(t, err)
	plain.AwaitClosed()
	kafkatest.Dial(t, addr).AwaitClosed() // sends nothing
	untrusted, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: pool})
	if err == nil { // with TLS 1.3 the client sees the error only when it reads
		_, err = untrusted.Read(make([]byte, 1))
		require.NoError(t, untrusted.Close())
	}
	require.Error(t, err)
}

// A client configured for SASL learns that the listener has no SASL.
func TestSASL(t *testing.T) {
	addr := leattest.ServeKafka(t, leattest.New(t))
	c := kafkatest.Client(t, addr, kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism()))
	require.ErrorIs(t, c.Ping(kafkatest.Context(t)), kerr.IllegalSaslState)
}
