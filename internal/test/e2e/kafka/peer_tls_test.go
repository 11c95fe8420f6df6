package kafka

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/test/certtest"
)

// certificate returns a certificate for a name and addresses, and a pool that trusts it.
func certificate(t testing.TB, name string, addrs ...net.IP) (tls.Certificate, *x509.CertPool) {
	t.Helper()
	a := certtest.New(t)
	cert, _, _ := a.Sign(t, func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = []string{name}, addrs })
	return cert, a.Pool
}

// The peer's name or address is verified, and both sides present certificates (mTLS).
func TestPeerTLS(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	server, serverCA := certificate(t, "peer.example", net.IPv4(127, 0, 0, 1))
	client, clientCA := certificate(t, "client.example")
	_, otherCA := certificate(t, "other.example", net.IPv4(127, 0, 0, 1))
	f := newFake(t, func(c *fakeConn) {
		c.Conn = tls.Server(c.Conn, &tls.Config{Certificates: []tls.Certificate{server}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clientCA})
		c.respondAll()
		_ = c.Conn.Close() // sends an alert to the client, which may be gone
	})
	for name, tt := range map[string]struct {
		cfg *tls.Config
		ok  bool
	}{
		"by address":          {&tls.Config{RootCAs: serverCA, Certificates: []tls.Certificate{client}}, true},
		"by name":             {&tls.Config{RootCAs: serverCA, Certificates: []tls.Certificate{client}, ServerName: "peer.example"}, true},
		"another name":        {&tls.Config{RootCAs: serverCA, Certificates: []tls.Certificate{client}, ServerName: "else.example"}, false},
		"another authority":   {&tls.Config{RootCAs: otherCA, Certificates: []tls.Certificate{client}}, false},
		"without certificate": {&tls.Config{RootCAs: serverCA}, false},
		"plain text":          {nil, false},
	} {
		var source func() (*tls.Config, error)
		if tt.cfg != nil {
			source = func() (*tls.Config, error) { return tt.cfg, nil }
		}
		p := newPool(t, f.addr(), peer.Config{TLS: source})
		err := produce(t, ctx, p)
		if tt.ok {
			require.NoError(t, err, name)
			require.NoError(t, produce(t, ctx, p), name)
		} else {
			unreachable(t, err, false)
		}
		p.Close()
	}
}
