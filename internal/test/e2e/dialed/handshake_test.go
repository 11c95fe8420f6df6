package dialed

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func assertDialFails(t *testing.T, cfg leat.DialConfig, want error, text string) {
	t.Helper()
	began := time.Now()
	_, err := leat.Dial(t.Context(), cfg)
	assert.ErrorIs(t, err, want)
	assert.ErrorContains(t, err, text)
	assert.Less(t, time.Since(began), 2*time.Second)
}

func TestAuthentication(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		config := func(tls *tls.Config, mechanism sasl.Mechanism) leat.DialConfig {
			cfg := s.config("a")
			cfg.TLS, cfg.SASL = tls, mechanism
			return cfg
		}
		ca := certtest.New(t)
		trusting, right, wrong := &tls.Config{RootCAs: ca.Pool}, scram.Auth{User: "alice", Pass: "secret"}, scram.Auth{User: "alice", Pass: "wrong"}
		assertDialFails(t, config(trusting, nil), leat.ErrUnavailable, "whether it uses TLS")
		assertDialFails(t, config(nil, right.AsSha256Mechanism()), leat.ErrDenied, "without SCRAM-SHA-256")

		server := ca.Config(t, func(c *x509.Certificate) { c.DNSNames = list("server") })
		server.ClientCAs, server.ClientAuth = ca.Pool, tls.VerifyClientCertIfGiven
		s.stop()
		s.options = list(leat.WithKafkaTLS(server), leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{{Name: "alice", Password: "secret"}},
			Rules: []leat.KafkaRule{{User: "alice", Operation: "all", Resource: "topic:own-*"}, {User: "CN=node", Operation: "all", Resource: "topic:own-*"}}}))
		s.start()
		for i, cfg := range list(config(ca.Config(t), nil), config(trusting, right.AsSha256Mechanism()), config(trusting, right.AsSha512Mechanism()),
			config(trusting, plain.Auth{User: "alice", Pass: "secret"}.AsMechanism())) {
			l, topic := dial(t, cfg), fmt.Sprint("own-", i)
			fixture.CreateTopic(t, l, topic, leat.TopicConfig{})
			fixture.Produce(t, l, topic, 0, "x")
			require.ErrorIs(t, fixture.OnlyError(l.CreateTopic(t.Context(), "other", leat.TopicConfig{})), leat.ErrDenied)
		}
		foreign := certtest.New(t).Config(t)
		assertDialFails(t, config(nil, nil), leat.ErrUnavailable, "whether it uses TLS")
		assertDialFails(t, config(foreign, nil), leat.ErrUnavailable, "unknown authority")
		assertDialFails(t, config(&tls.Config{RootCAs: ca.Pool, Certificates: foreign.Certificates}, nil), leat.ErrUnavailable, "TLS") // the reset may overtake the alert
		assertDialFails(t, config(trusting, nil), leat.ErrUnavailable, "set DialConfig.SASL")
		assertDialFails(t, config(trusting, wrong.AsSha256Mechanism()), leat.ErrDenied, "uthentication failed")
		assertDialFails(t, config(trusting, plain.Auth{User: "alice", Pass: "wrong"}.AsMechanism()), leat.ErrDenied, "uthentication failed")
	})
}

func TestExpiringCredentialsAreRenewedUntilRevoked(t *testing.T) {
	var revoked atomic.Bool
	run(t, func(t *testing.T, s *site) {
		cfg := s.config("a")
		cfg.SASL = plain.Auth{User: "alice", Pass: "secret"}.AsMechanism()
		l := dial(t, cfg)
		rows := openTable(t, l)
		update := func() error {
			time.Sleep(10500 * time.Millisecond)
			return l.Update(t.Context(), func(tx *leat.Tx) error { return increment(tx, rows, "k") })
		}
		require.NoError(t, errors.Join(update(), update(), update()))
		require.GreaterOrEqual(t, l.Metrics().Dial.Reconnects, int64(2))
		require.Zero(t, l.Metrics().Dial.SessionsLost)
		revoked.Store(true)
		require.ErrorIs(t, update(), leat.ErrUnavailable)
		require.Contains(t, fmt.Sprint(l.Alerts()), "uthentication failed")
		require.Equal(t, 3, count(t, openTable(t, s.log), "k"))
	}, leat.WithKafkaAccess(leat.KafkaAccess{Mechanisms: list("PLAIN"), SuperUsers: list("alice"),
		Login: func(_ context.Context, l leat.KafkaLogin) (leat.KafkaIdentity, error) {
			if revoked.Load() {
				return leat.KafkaIdentity{}, errors.New("revoked")
			}
			return leat.KafkaIdentity{User: l.User, Expires: time.Now().Add(10 * time.Second)}, nil
		}}))
}

func TestDirBelowALongPath(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("d", 120))
	_, err := leat.Dial(t.Context(), leat.DialConfig{Dir: dir})
	require.ErrorIs(t, err, leat.ErrUnavailable)
	require.ErrorContains(t, err, "Config.Socket")
	server, err := leat.Open(t.Context(), leat.Config{Dir: dir, Socket: leat.UnixSocket()})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, server.Close()) })
	requireHealthy(t, dial(t, leat.DialConfig{Dir: dir}))
}

// mock returns the configuration for a server with fixed responses.
func mock(responses ...[]byte) leat.DialConfig {
	return leat.DialConfig{Addrs: list(addr), Dialer: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() { // the test's bubble waits for it
			defer server.Close()
			c := raw{Conn: server}
			for _, response := range responses {
				if _, err := c.read(); err != nil || c.write(response) != nil {
					return
				}
			}
		}()
		return client, nil
	}}
}

func TestDialExplainsAnUnsuitableServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		versions := kmsg.NewPtrApiVersionsResponse()
		versions.ApiKeys, versions.ErrorCode = list(kmsg.ApiVersionsResponseApiKey{ApiKey: 18, MaxVersion: 2}), 35 // from before Kafka 2.4
		assertDialFails(t, mock(versions.AppendTo(make([]byte, 4))), errors.ErrUnsupported, "Apache Kafka")
		versions.Version, versions.ErrorCode = 3, 0
		assertDialFails(t, mock(versions.AppendTo(make([]byte, 4))), errors.ErrUnsupported, "Apache Kafka, another broker, or a release of leat without Dial")
		kafkatype.SetDialOffer(&versions.UnknownTags, true)
		for _, v := range list[byte](protocol.Version-1, protocol.Version+1) {
			assertDialFails(t, mock(versions.AppendTo(make([]byte, 4)), []byte{0, 0, 0, v, 0, v}), errors.ErrUnsupported, fmt.Sprintf("the server speaks versions %d to %[1]d", v))
		}
		broker, dialer := leattest.ServeKafkaInMemory(t, leattest.New(t))
		assertDialFails(t, leat.DialConfig{Addrs: list(broker), Dialer: dialer}, errors.ErrUnsupported, "WithKafkaDial")
	})
}

func TestServerNegotiatesTheVersion(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		const v = protocol.Version
		for _, other := range list[byte](v-1, v+1) {
			require.Equal(t, []byte{0, 0, 0, v, 0, v}, s.connect("a").hello(other, other, false))
		}
		require.Equal(t, []byte{0, v, 0}, s.connect("a").hello(v, v+1, false)[:3])
	})
}

func TestOtherDataStopsTheClient(t *testing.T) {
	for _, name := range list("replaced", "restored") {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				if name == "restored" {
					s.stop()
					s.remote = &leat.RemoteConfig{Bucket: leattest.NewBucket()}
					s.start()
				}
				l := s.dial("a")
				rows := openTable(t, l)
				c := fixture.NewConsumer(t, l, leat.Assign("rows"))
				s.stop()
				s.disk = faultdisk.New(testenv.Seed())
				s.start()
				assert.Equal(t, name == "restored", fixture.OnlyError(s.log.Topic(t.Context(), "rows")) == nil)
				ctx := fixture.Context(t)
				for i, err := range list(l.Update(ctx, func(tx *leat.Tx) error { return increment(tx, rows, "k") }), l.Ready(ctx), fixture.OnlyError(c.Poll(ctx, 1))) {
					assert.ErrorIs(t, err, leat.ErrForeignDirectory, "call %d", i)
					assert.ErrorContains(t, err, "dial again")
				}
			})
		})
	}
}

func TestSilentAddressLeavesTimeForTheNext(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		silent, err := s.net.Node("silent").Listen("silent:9092")
		require.NoError(t, err)
		defer silent.Close()
		s.net.Isolate("silent")
		cfg := s.config("a")
		cfg.Addrs = list("silent:9092", addr)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		l, err := leat.Dial(ctx, cfg)
		require.NoError(t, err)
		require.NoError(t, l.Close())
	})
}
