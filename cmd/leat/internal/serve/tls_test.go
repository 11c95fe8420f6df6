package serve

import (
	"crypto/x509"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestReloadRejectsUnusableCertificates(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	ca, other := certtest.New(t), certtest.New(t)
	certFile, keyFile, caFile := ca.Files(t)
	issue := func(by *certtest.Authority, changes ...func(*x509.Certificate)) []byte {
		cert, certPEM, keyPEM := by.Sign(t, changes...)
		require.NoError(t, os.WriteFile(certFile, certPEM, 0o600))
		require.NoError(t, os.WriteFile(keyFile, keyPEM, 0o600))
		return cert.Certificate[0]
	}
	expired := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }
	var log strings.Builder
	start := func(args ...string) *certificates {
		c, err := environment{}.configure(t, append(args, "--tls-cert", certFile, "--tls-key", keyFile)...)
		require.NoError(t, err)
		c.tls.certs = &certificates{logger: slog.New(slog.NewTextHandler(&log, nil))}
		_, err = c.tls.Load()
		require.NoError(t, err)
		cluster, err := c.ClusterConfig()
		require.NoError(t, err)
		if cluster != nil {
			_, err = cluster.TLS()
			require.NoError(t, err)
		}
		return c.tls.certs
	}
	// reload requires that want is in use afterwards, and that the log agrees.
	reload := func(c *certificates, want []byte, accepted bool) {
		t.Helper()
		log.Reset()
		c.reload()
		require.Equal(t, accepted, strings.Contains(log.String(), "TLS files reloaded"), log.String())
		require.Equal(t, !accepted, strings.Contains(log.String(), "TLS reload failed"), log.String())
		for _, files := range c.all {
			now, err := files.Config()
			require.NoError(t, err)
			require.Equal(t, want, now.Certificates[0].Certificate[0])
		}
	}

	first := issue(ca)
	standalone := start()
	node := start("--node-id=1", "--raft-listen=127.0.0.1:1", "--seeds=1=127.0.0.1:1", "--raft-tls-ca", caFile)
	issue(ca, expired)
	reload(standalone, first, false)
	reload(node, first, false)
	_, stderr := environment{}.check(t, "--in-memory", "--tls-cert", certFile, "--tls-key", keyFile)
	require.Regexp(t, "WARN .*certificate expired on", stderr)
	issue(ca, func(c *x509.Certificate) { c.IPAddresses = nil })
	reload(node, first, false)
	issue(ca, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	reload(node, first, false)

	// The certificate changes before the CA, and then the CA before the certificate.
	second := issue(other)
	reload(standalone, second, true)
	reload(node, first, false)
	require.NoError(t, os.WriteFile(caFile, other.PEM, 0o600))
	reload(node, second, true)
	require.NoError(t, os.WriteFile(caFile, ca.PEM, 0o600))
	node.reload()
	now, err := node.node.Config()
	require.NoError(t, err)
	require.NoError(t, checkIssuer(now))
	reload(node, issue(ca), true)
}
