package kafka

import (
	"crypto/tls"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// A client without SASL authenticates with its first request after ApiVersions, which may be large or late.
func TestPreAuthLimitsApplyOnlyToSASL(t *testing.T) {
	for name, tt := range map[string]struct {
		policy                          access.Policy
		certificate, handshake, limited bool
	}{
		"certificate":    {certificate: true},
		"anonymous":      {policy: access.Policy{Anonymous: true}},
		"no certificate": {limited: true},
		"SASL required":  {policy: access.Policy{RequireSASL: true}, certificate: true, limited: true},
		"SASL begun":     {certificate: true, handshake: true, limited: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log, authority := leattest.New(t), certtest.New(t)
				cert, _, _ := authority.Sign(t)
				server := &tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: authority.Pool, ClientAuth: tls.VerifyClientCertIfGiven}
				client := &tls.Config{RootCAs: authority.Pool, ServerName: "127.0.0.1"}
				if tt.certificate {
					client.Certificates = server.Certificates
				}
				addr, dial := leattest.ServeKafkaInMemory(t, log, leat.WithKafkaTLS(server), withAccess(tt.policy))
				connect := func() connection {
					nc, err := dial(t.Context(), "tcp", addr)
					require.NoError(t, err)
					c := connection{kafkatest.Wrap(t, tls.Client(nc, client)), t}
					require.NoError(t, c.SetDeadline(time.Now().Add(time.Hour)))
					if c.versions(); tt.handshake {
						require.Zero(t, c.handshake(1, "PLAIN").ErrorCode)
					}
					return c
				}
				large, late := connect(), connect()
				if tt.limited {
					_, err := large.Write(binary.BigEndian.AppendUint32(nil, 600<<10))
					require.NoError(t, err)
					time.Sleep(time.Minute)
					closed := log.Metrics().Kafka.Closed
					require.EqualValues(t, 1, closed["malformed"])
					require.EqualValues(t, 1, closed["idle"])
					return
				}
				large.RoundTrip(&kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
					{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: make([]byte, 600<<10)}}}}})
				time.Sleep(time.Minute)
				require.NotEmpty(t, late.metadata().Brokers)
			})
		})
	}
}
