package multiraft

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
)

// TLSSource returns the TLS configuration for each new connection, accepted or dialed, so that
// certificates can be rotated while a Transport runs. Established connections are unaffected. A
// TLSSource may be called concurrently. Neither the Transport nor the source may modify a returned
// configuration.
//
// The configuration must have a certificate (Certificates, or both GetCertificate and
// GetClientCertificate) and RootCAs, against which each side verifies the other. The Transport
// enforces mTLS and TLS 1.3, and sets an empty ServerName to the dialed host. It ignores
// ClientAuth, ClientCAs and GetConfigForClient, so other listeners can share the configuration.
type TLSSource func() (*tls.Config, error)

// StaticTLS returns a TLSSource that always returns c.
func StaticTLS(c *tls.Config) TLSSource {
	return func() (*tls.Config, error) { return c, nil }
}

// serverTLS returns the accepting side's configuration.
func serverTLS(source TLSSource) (*tls.Config, error) {
	c, err := peerTLS(source)
	if err != nil {
		return nil, err
	}
	c.ClientAuth, c.ClientCAs = tls.RequireAndVerifyClientCert, c.RootCAs
	c.GetConfigForClient = nil
	return c, nil
}

// clientTLS returns the dialing side's configuration.
func clientTLS(source TLSSource, addr string) (*tls.Config, error) {
	c, err := peerTLS(source)
	if err != nil {
		return nil, err
	}
	if c.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		c.ServerName = host
	}
	return c, nil
}

func peerTLS(source TLSSource) (*tls.Config, error) {
	c, err := source()
	if err != nil {
		return nil, fmt.Errorf("TLS configuration: %w", err)
	}
	if c == nil || c.RootCAs == nil {
		return nil, errors.New("TLS configuration: RootCAs (--raft-tls-ca) is not set: peers cannot be verified")
	}
	if c.InsecureSkipVerify {
		return nil, errors.New("TLS configuration: InsecureSkipVerify is set: peers must be verified")
	}
	if len(c.Certificates) == 0 && (c.GetCertificate == nil || c.GetClientCertificate == nil) {
		return nil, errors.New("TLS configuration: no certificate: mTLS requires one on both sides")
	}
	c = c.Clone()
	c.MinVersion = tls.VersionTLS13
	c.NextProtos = nil
	return c, nil
}
