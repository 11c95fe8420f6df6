package cluster_test

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// Nodes forward requests to each other's Kafka listener, also if they run as different users.
func TestLoopbackListenerAdmitsNodeOfOtherUser(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	dial, addrs := addrtest.DialAsOtherUser(t), addrtest.FreeN(t, 2)
	ours, theirs := certtest.New(t), certtest.New(t)
	own := ours.Config(t)
	l, err := leat.Open(t.Context(), leat.Config{InMemory: true, Cluster: &replication.Config{NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1],
		Seeds: map[uint64]string{1: addrs[0]}, ShardsPerFactor: 1, TLS: func() (*tls.Config, error) { return own, nil }}})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()

	request := func(cert tls.Certificate) error {
		conf := &tls.Config{RootCAs: ours.Pool, ServerName: "127.0.0.1",
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }}
		client, err := kgo.NewClient(kgo.SeedBrokers(addrs[1]), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			raw, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return tls.Client(raw, conf), nil
		}))
		require.NoError(t, err)
		defer client.Close()
		_, err = client.SeedBrokers()[0].Request(t.Context(), kmsg.NewPtrMetadataRequest())
		return err
	}
	require.NoError(t, request(ours.Config(t).Certificates[0]))
	require.Error(t, request(theirs.Config(t).Certificates[0]), "a certificate of another CA")
	require.Error(t, request(tls.Certificate{}), "no certificate")
}
