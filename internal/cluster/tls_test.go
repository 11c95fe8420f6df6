package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// named makes a certificate valid for the nodes of a replicationtest.Cluster.
func named(c *x509.Certificate) { c.DNSNames = []string{"node1", "node2", "node3"} }

// anyClient lets a node start with TLS alone.
var anyClient = []leat.KafkaOption{leat.WithKafkaNoAuthentication()}

// A cluster runs with mTLS while first the certificates and then the CA are rotated.
func TestTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first, second := certtest.New(t), certtest.New(t)
		both := first.Pool.Clone()
		require.True(t, both.AppendCertsFromPEM(second.PEM))
		var now [3]atomic.Pointer[tls.Config]
		for i := range now {
			now[i].Store(first.Config(t, named))
		}
		c := replicationtest.NewCluster(t, len(now), replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second,
				TLS: func() (*tls.Config, error) { return now[id-1].Load(), nil }, Kafka: anyClient}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		sent := 0
		send := func() {
			t.Helper()
			for i := range now {
				p, err := c.Node(i + 1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
				require.NoError(t, err)
				for n := range int32(6) { // to each leader
					_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: n, Value: []byte{byte(i)}})
					require.NoError(t, err)
					sent++
				}
				require.NoError(t, p.Close())
			}
		}
		send()
		for _, pool := range []*x509.CertPool{first.Pool, both} { // new certificates, then a second CA
			for i := range now {
				cfg := first.Config(t, named)
				cfg.RootCAs = pool
				now[i].Store(cfg)
			}
			send()
		}
		for i := range now { // each node presents a certificate of the other CA, and all reconnect
			cfg := second.Config(t, named)
			cfg.RootCAs = both
			now[i].Store(cfg)
			c.Restart(i + 1)
			send()
		}
		for i := range now {
			require.Len(t, readAll(t, c.Node(i+1), "t", sent), sent)
		}
	})
}

// Nodes that are untrusted, or that trust no member, are rejected while the TLS cluster keeps
// working.
func TestTLSRejectsUntrustedNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := certtest.New(t), certtest.New(t) // theirs is the client CA
		both := ours.Pool.Clone()
		require.True(t, both.AppendCertsFromPEM(theirs.PEM))
		var intruders outsiders
		c := replicationtest.NewCluster(t, 3, intruders.option(), leattest.WithConfig(func(cfg *leat.Config) {
			own := ours.Config(t, named)
			own.ClientAuth, own.ClientCAs = tls.RequireAndVerifyClientCert, both
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, TLS: source(own)}
		}))
		intruders.discover(t, c.Node(1))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		steady := produceSteadily(t, c.Node(1), "t")
		untrusted := theirs.Config(t, named)
		untrusted.RootCAs = ours.Pool
		clientsOnly := ours.Config(t, named)
		clientsOnly.ClientCAs = theirs.Pool
		runCase(t, "nodes", func(t *testing.T) {
			for name, tc := range map[string]struct {
				tls func() (*tls.Config, error)
				has []string
			}{
				"plain text":                {nil, []string{"Config.Cluster.TLS", "node 1 at", intruders.seeds[1]}},
				"a certificate for clients": {source(untrusted), []string{"Config.Cluster.TLS", "node 1 at"}},
				"trusts another authority":  {source(theirs.Config(t, named)), []string{"Config.Cluster.TLS", "certificate"}},
				"a certificate that has expired": {source(ours.Config(t, named, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })),
					[]string{"Cluster.TLS", "expired"}},
				"a server-only certificate": {source(ours.Config(t, named, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] })),
					[]string{"Cluster.TLS", "clientAuth"}},
				"a certificate of another address": {source(ours.Config(t, named, func(c *x509.Certificate) { c.DNSNames = []string{"elsewhere"} })),
					[]string{"Cluster.TLS", "RaftAddr", "node1"}},
				"no nodes among its clients": {source(clientsOnly), []string{"Cluster.TLS", "ClientCAs"}},
				"no certificate":             {source(&tls.Config{RootCAs: ours.Pool}), []string{"TLS", "no certificate"}},
				"no authority":               {source(&tls.Config{Certificates: untrusted.Certificates}), []string{"TLS", "RootCAs"}},
				"skips verification":         {source(&tls.Config{Certificates: untrusted.Certificates, RootCAs: ours.Pool, InsecureSkipVerify: true}), []string{"TLS", "InsecureSkipVerify"}},
				"a source that fails":        {func() (*tls.Config, error) { return nil, errors.New("no such file") }, []string{"TLS", "no such file"}},
				"a source that returns nil":  {source(nil), []string{"TLS"}},
				"missing files":              {replication.TLSFiles("/no/cert.pem", "/no/key.pem", "/no/ca.pem"), []string{"TLS", "/no/cert.pem"}},
			} {
				runCase(t, name, func(t *testing.T) {
					err := openRefused(t, intruders.node(func(cfg *replication.Config) { cfg.TLS, cfg.Insecure, cfg.Kafka = tc.tls, tc.tls == nil, anyClient }))
					t.Log(err)
					for _, s := range tc.has {
						require.ErrorContains(t, err, s)
					}
				})
			}
		})
		runCase(t, "options for clients", func(t *testing.T) {
			err := openRefused(t, intruders.node(func(cfg *replication.Config) {
				cfg.TLS, cfg.Kafka = source(ours.Config(t, named)), []leat.KafkaOption{leat.WithKafkaTLS(ours.Config(t, named))}
			}))
			require.ErrorIs(t, err, leat.ErrInvalidConfig)
			require.ErrorContains(t, err, "WithKafkaTLS")
		})
		steady.end(t)
		info, err := c.Node(3).ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Len(t, info.Nodes, 3, "a node joined despite its error")
	})
}

// Any client that trusts the node can connect, but only those with a certificate from the cluster's
// CAs can change its membership.
func TestTLSAuthorizes(t *testing.T) {
	t.Parallel()
	nodes, clients, untrustedCA := certtest.New(t), certtest.New(t), certtest.New(t)
	conf := nodes.Config(t)
	conf.ClientCAs = nodes.Pool.Clone()
	require.True(t, conf.ClientCAs.AppendCertsFromPEM(clients.PEM))
	addr := addrtest.Free(t)
	cfg := leat.Config{Dir: t.TempDir(), Cluster: &replication.Config{NodeID: 1, RaftAddr: addr, ClientAddr: addrtest.Free(t), Seeds: map[uint64]string{1: addr}, TLS: source(conf)}}
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()

	shows := func(cert tls.Certificate) *tls.Config { // regardless of the CAs that the node requests
		return &tls.Config{RootCAs: nodes.Pool, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }}
	}
	signed := func(a *certtest.Authority, changes ...func(*x509.Certificate)) tls.Certificate {
		cert, _, _ := a.Sign(t, changes...)
		return cert
	}
	for name, tt := range map[string]struct {
		client    *tls.Config
		rejection string // "" if allowed
	}{
		"no certificate":           {&tls.Config{RootCAs: nodes.Pool}, "none"},
		"a node certificate":       {shows(signed(nodes)), ""},
		"a client certificate":     {shows(signed(clients)), ""},
		"an untrusted certificate": {shows(signed(untrustedCA)), "unknown authority"},
		"an expired certificate":   {shows(signed(clients, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })), "expired"},
	} {
		client, err := kgo.NewClient(kgo.SeedBrokers(replication.ConfigOf(cfg.Cluster).ClientAddr), kgo.DialTLSConfig(tt.client))
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.Ping(t.Context()), name)
		req := kmsg.NewPtrUnregisterBrokerRequest()
		req.BrokerID = 9
		resp, err := req.RequestWith(t.Context(), client)
		require.NoError(t, err, name)
		if tt.rejection == "" {
			require.EqualValues(t, kafkatype.BrokerIDNotRegistered, resp.ErrorCode, name)
			continue
		}
		require.EqualValues(t, kafkatype.ClusterAuthorizationFailed, resp.ErrorCode, name)
		require.Contains(t, *resp.ErrorMessage, tt.rejection, name)
	}
}

func source(c *tls.Config) func() (*tls.Config, error) {
	return func() (*tls.Config, error) { return c, nil }
}
