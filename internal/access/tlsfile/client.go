package tlsfile

import (
	"crypto/tls"
	"crypto/x509"
)

// Client reads the files once, and returns the configuration of a client. Without Cert it presents no
// certificate, and without CA it trusts the system's authorities.
func (o Options) Client() (*tls.Config, error) {
	c := &tls.Config{MinVersion: max(o.MinVersion, tls.VersionTLS12), MaxVersion: o.MaxVersion, CipherSuites: o.CipherSuites}
	if o.CA.File != "" {
		c.RootCAs = x509.NewCertPool()
		if err := addAuthorities(c.RootCAs, o.CA, make(expiries)); err != nil {
			return nil, err
		}
	}
	if o.Cert.File != "" {
		cert, err := o.keyPair()
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{cert}
	}
	if o.AnyServerName { // package tls can skip only the whole verification, so the chain is verified here
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(s tls.ConnectionState) error {
			chain := x509.VerifyOptions{Roots: c.RootCAs, Intermediates: x509.NewCertPool()}
			for _, cert := range s.PeerCertificates[1:] { // a client always has the server's certificate
				chain.Intermediates.AddCert(cert)
			}
			_, err := s.PeerCertificates[0].Verify(chain)
			return err
		}
	}
	return c, nil
}
