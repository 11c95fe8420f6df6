package listen

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// TLSConfig returns the TLS configuration of the client listener, which calls source for each
// connection.
func TLSConfig(source func() (*tls.Config, error)) (*tls.Config, error) {
	c, err := clientsTLS(source)
	if err != nil {
		return nil, err
	}
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return clientsTLS(source) }
	return c, nil
}

// clientsTLS adapts the inter-node TLS configuration for clients. A client certificate is always
// requested. Unless ClientAuth is stricter it is optional, and one from an unknown CA counts as
// none; see Authorize.
func clientsTLS(source func() (*tls.Config, error)) (*tls.Config, error) {
	c, err := source()
	if err != nil {
		return nil, err
	}
	if c == nil || c.RootCAs == nil {
		return nil, errors.New("RootCAs (--raft-tls-ca) is not set, so no peer can be verified")
	}
	c = c.Clone()
	if c.ClientCAs == nil {
		c.ClientCAs = c.RootCAs
	}
	if c.ClientAuth == tls.NoClientCert {
		c.ClientAuth = tls.RequestClientCert
	}
	return c, nil
}

// Authorize returns an error if a client may not change nodes, replicas or leaders. With TLS, the
// client must present a certificate signed by a node CA or a client CA.
func Authorize(c *core.Config, client *tls.ConnectionState) error {
	if c.TLS == nil || client != nil && len(client.VerifiedChains) > 0 {
		return nil
	}
	denied := &kafkatype.Error{Code: kafkatype.ClusterAuthorizationFailed,
		Text: "changing nodes, replicas or leaders requires a client certificate signed by one of the cluster's CAs"}
	if client == nil || len(client.PeerCertificates) == 0 {
		denied.Text += "; the client presented none"
		return denied
	}
	conf, err := clientsTLS(c.TLS)
	if err != nil {
		return fmt.Errorf("leat: Config.Cluster.TLS (--tls-cert, --tls-key, --raft-tls-ca): %w", err)
	}
	if err := verifyClient(conf, client.PeerCertificates); err != nil {
		denied.Text += ": " + err.Error()
		return denied
	}
	return nil
}

// HasNodeCertificate reports whether a client has presented a certificate that the Raft port would accept. client is nil without TLS.
func HasNodeCertificate(source func() (*tls.Config, error), client *tls.ConnectionState) bool {
	if client == nil || len(client.PeerCertificates) == 0 {
		return false
	}
	conf, err := clientsTLS(source)
	if err != nil { // it also fails the TLS handshakes, which report it
		return false
	}
	conf.ClientCAs = conf.RootCAs
	return verifyClient(conf, client.PeerCertificates) == nil
}

// verifyClient verifies a client's certificate, chain[0], against ClientCAs.
func verifyClient(conf *tls.Config, chain []*x509.Certificate) error {
	o := x509.VerifyOptions{Roots: conf.ClientCAs, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if conf.Time != nil {
		o.CurrentTime = conf.Time()
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err
}

// CheckCertificate rejects a certificate that the other nodes would reject. Otherwise the error
// would appear only on those nodes: this node could connect to them, but not they to it.
// Certificates chosen by a callback are not checked.
func CheckCertificate(c *core.Config) error {
	if c.TLS == nil {
		return nil
	}
	conf, err := c.TLS()
	if err != nil {
		return fmt.Errorf("leat: Config.Cluster.TLS (--tls-cert, --tls-key, --raft-tls-ca): %w", err)
	}
	if conf == nil || len(conf.Certificates) == 0 || conf.GetCertificate != nil {
		return nil
	}
	for _, a := range []struct{ field, addr string }{{"RaftAddr", c.RaftAddr}, {"ClientAddr", c.ClientAddr}} {
		host, _, err := net.SplitHostPort(a.addr)
		if err != nil {
			return err
		}
		if conf.ServerName != "" {
			host = conf.ServerName
		}
		var bad *engine.ConfigError
		for i := range conf.Certificates {
			bad = certificateError(conf, &conf.Certificates[i], a.field, host)
			if bad == nil {
				break
			}
		}
		if bad != nil {
			return bad
		}
	}
	return nil
}

// certificateError returns the reason that a node connecting to host would reject cert. It returns
// nil if the certificate is acceptable, or if only the peer's CAs can decide.
func certificateError(conf *tls.Config, cert *tls.Certificate, field, host string) *engine.ConfigError {
	chain, err := x509.ParseCertificates(slices.Concat(cert.Certificate...))
	if err != nil {
		return &engine.ConfigError{Property: "Cluster.TLS", Rule: "has a certificate that cannot be parsed: " + err.Error()}
	}
	if len(chain) == 0 {
		return &engine.ConfigError{Property: "Cluster.TLS", Rule: "has an empty certificate"}
	}
	leaf := chain[0]
	now := time.Now()
	if conf.Time != nil {
		now = conf.Time()
	}
	rule := ""
	if err := leaf.VerifyHostname(host); err != nil {
		rule = fmt.Sprintf("must have a certificate for %s, which the other nodes verify: %v", field, err)
	} else if now.After(leaf.NotAfter) {
		rule = fmt.Sprintf("must have a valid certificate; it expired on %s", leaf.NotAfter.Format(time.RFC3339))
	} else if now.Before(leaf.NotBefore) {
		rule = fmt.Sprintf("must have a valid certificate; it is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	} else if !allows(leaf, x509.ExtKeyUsageServerAuth) || !allows(leaf, x509.ExtKeyUsageClientAuth) {
		rule = "must have a certificate with both extended key usages serverAuth and clientAuth"
	} else if conf.ClientCAs != nil && errors.As(verifyClient(conf, chain), new(x509.UnknownAuthorityError)) {
		rule = "must include the nodes' CAs in ClientCAs (--tls-client-ca): nodes connect to each other's ClientAddr (--advertise) as clients"
	}
	if rule == "" {
		return nil
	}
	return &engine.ConfigError{Property: "Cluster.TLS", Value: leaf.Subject.String(), Rule: rule}
}

// allows reports whether a certificate permits an extended key usage. A certificate that lists none
// permits all.
func allows(c *x509.Certificate, use x509.ExtKeyUsage) bool {
	return len(c.ExtKeyUsage)+len(c.UnknownExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, use) || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
}
