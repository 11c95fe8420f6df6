package tlsfile

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
)

// Client CAs are trusted in addition to the nodes' CA, and are also reloaded.
func TestClientCAs(t *testing.T) {
	nodes, first, second := certtest.New(t), certtest.New(t), certtest.New(t)
	dir := t.TempDir()
	names := []string{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "ca.pem"), filepath.Join(dir, "clients.pem")}
	_, cert, key := nodes.Sign(t)
	for i, b := range [][]byte{cert, key, nodes.PEM} {
		if err := os.WriteFile(names[i], b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	source := Source(names[0], names[1], names[2], names[3])
	for i, clients := range []*certtest.Authority{first, second} {
		if err := os.WriteFile(names[3], clients.PEM, 0o600); err != nil {
			t.Fatal(err)
		}
		at := time.Now().Add(time.Duration(i) * time.Minute)
		if err := os.Chtimes(names[3], at, at); err != nil {
			t.Fatal(err)
		}
		c, err := source()
		if err != nil {
			t.Fatal(err)
		}
		want := nodes.Pool.Clone()
		want.AppendCertsFromPEM(clients.PEM)
		if !c.RootCAs.Equal(nodes.Pool) || !c.ClientCAs.Equal(want) || c.ClientAuth != tls.RequireAndVerifyClientCert {
			t.Errorf("authority %d of clients is not the one in use", i+1)
		}
	}
}

// A listener needs no CA file, and switches to a new certificate once its key is in place too.
func TestCertificateIsReplaced(t *testing.T) {
	authority := certtest.New(t)
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	source := Source(certFile, keyFile, "")
	if _, err := source(); err == nil {
		t.Fatal("no error for missing files")
	}
	write := func(name string, b []byte, at time.Time) {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(name, at, at); err != nil {
			t.Fatal(err)
		}
	}
	serial := func() string {
		c, err := source()
		if err != nil {
			t.Fatal(err)
		}
		if c.RootCAs != nil || c.ClientCAs != nil || c.ClientAuth != tls.NoClientCert {
			t.Error("unexpected CAs")
		}
		return c.Certificates[0].Leaf.SerialNumber.String()
	}
	_, cert, key := authority.Sign(t)
	write(certFile, cert, time.Now())
	write(keyFile, key, time.Now())
	first := serial()
	_, cert, key = authority.Sign(t)
	later := time.Now().Add(time.Minute)
	write(certFile, cert, later)
	if serial() != first {
		t.Error("a certificate without its key is in use")
	}
	write(keyFile, key, later)
	if serial() == first {
		t.Error("the new certificate is not in use")
	}
}

func TestExpiryIsTheEarliestInEachFile(t *testing.T) {
	a, soon := certtest.New(t), time.Now().Add(time.Minute).Truncate(time.Second)
	leaf, cert, key := a.Sign(t)
	_, expiring, _ := a.Sign(t, func(c *x509.Certificate) { c.NotAfter = soon })
	o := Options{Cert: PEM{"cert", string(cert)}, Key: PEM{"key", string(key)}, ClientCAs: []PEM{{"ca", string(a.PEM) + string(expiring) + string(a.PEM)}}}
	require.Equal(t, map[string]time.Time{"cert": leaf.Leaf.NotAfter, "ca": soon.UTC()}, NewFiles(o, slog.New(slog.DiscardHandler)).Expiry())
}
