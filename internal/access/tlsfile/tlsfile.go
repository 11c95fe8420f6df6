// Package tlsfile builds TLS configurations from PEM files and reloads them when the files change.
package tlsfile

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base/textfile"
)

// Source returns a function that loads a certificate, its key and the RootCAs from PEM files, and
// reloads them after any file changes. RootCAs is nil if caFile is empty. If a reload fails because
// a file is unreadable or inconsistent with the others, the last good configuration stays in use.
//
// With clientCAFiles, a listener requires client certificates (mTLS) issued by a CA in those files
// or in caFile. The returned configuration must not be modified.
func Source(certFile, keyFile, caFile string, clientCAFiles ...string) func() (*tls.Config, error) {
	o := Options{Cert: PEM{File: certFile}, Key: PEM{File: keyFile}, CA: PEM{File: caFile}}
	for _, name := range clientCAFiles {
		o.ClientCAs = append(o.ClientCAs, PEM{File: name})
	}
	return o.Source()
}

// PEM is a PEM file or inline PEM text.
type PEM struct {
	// File is the path or, if Text is set, the name used in errors.
	File string
	Text string
}

func (p PEM) read() ([]byte, error) {
	if p.Text != "" {
		return []byte(p.Text), nil
	}
	return textfile.Read(p.File, textfile.PEMBytesMax)
}

// Options holds the arguments of Source and the other TLS settings of a Kafka broker or client.
type Options struct {
	Cert, Key, CA PEM
	ClientCAs     []PEM
	// KeyPassword decrypts Key if it is encrypted PKCS #8.
	KeyPassword string
	// OptionalClientCert also admits clients without a certificate.
	OptionalClientCert bool
	// AnyServerName makes a Client accept a trusted certificate that names another host.
	AnyServerName bool
	// MinVersion, MaxVersion and CipherSuites are as in tls.Config.
	MinVersion, MaxVersion uint16
	CipherSuites           []uint16
	// CheckReload, if set, can reject next as the replacement of last. The files are then read and
	// checked again at each use, so those that change one after the other take effect together.
	CheckReload func(next, last *tls.Config) error
}

// Source is like the function Source, with all options.
func (o Options) Source() func() (*tls.Config, error) {
	return NewFiles(o, slog.New(slog.DiscardHandler)).Config
}

// Listener returns the configuration of a listener that calls source for each connection.
func Listener(source func() (*tls.Config, error)) (*tls.Config, error) {
	c, err := source()
	if err != nil {
		return nil, err
	}
	c = c.Clone()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return source() }
	return c, nil
}

// Files is a TLS configuration that follows its files. It is safe for concurrent use.
type Files struct {
	Options
	logger *slog.Logger

	mu      sync.Mutex
	stamps  []stamp // of last
	last    *tls.Config
	expiry  map[string]time.Time // of last; replaced, never modified
	failure string               // the error of the last reload, or ""
}

// NewFiles returns Files that log the outcome of each reload. The files are first read by Config.
func NewFiles(o Options, logger *slog.Logger) *Files { return &Files{Options: o, logger: logger} }

// stamp identifies a version of a file.
type stamp struct {
	modified time.Time
	size     int64
}

// Config returns the configuration, after a reload if a file has changed. It fails only if the files
// have never been valid. The caller must not modify the result.
func (f *Files) Config() (*tls.Config, error) { return f.load(false) }

// Reload reads the files even if their times and sizes are unchanged.
func (f *Files) Reload() {
	_, _ = f.load(true) // fails only where Config does
}

// Expiry returns, for each file, when the first of its certificates in Config expires. The caller must
// not modify the map.
func (f *Files) Expiry() map[string]time.Time {
	if _, err := f.Config(); err != nil {
		return nil // no certificate is in use
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.expiry
}

func (f *Files) load(force bool) (*tls.Config, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	stamps, err := f.stat()
	if err == nil && f.last != nil && !force && f.failure == "" && slices.Equal(stamps, f.stamps) {
		return f.last, nil
	}
	var c *tls.Config
	expiry := make(expiries)
	if err == nil {
		c, err = f.read(expiry)
	}
	if err == nil && f.last != nil && f.CheckReload != nil {
		err = f.CheckReload(c, f.last)
	}
	switch {
	case err == nil:
		if f.last != nil {
			f.logger.Info("TLS files reloaded", "certificate", f.Cert.File, "expires", expiry[f.Cert.File])
		}
		f.stamps, f.last, f.expiry, f.failure = stamps, c, expiry, ""
	case f.last == nil:
		return nil, err
	case force || err.Error() != f.failure: // every connection tries again
		f.failure = err.Error()
		f.logger.Warn("TLS reload failed; using the previous certificates", "certificate", f.Cert.File, "err", err)
	}
	return f.last, nil
}

// expiries maps a file to the earliest end of validity among its certificates.
type expiries map[string]time.Time

// add records a certificate. It ignores one that cannot be parsed, as x509.CertPool does.
func (e expiries) add(file string, der []byte) {
	c, err := x509.ParseCertificate(der)
	if first, ok := e[file]; err == nil && (!ok || c.NotAfter.Before(first)) {
		e[file] = c.NotAfter
	}
}

func (f *Files) stat() (stamps []stamp, err error) {
	all := append([]PEM{f.Cert, f.Key}, f.ClientCAs...)
	if f.CA.File != "" {
		all = append(all, f.CA)
	}
	for _, p := range all {
		if p.Text != "" {
			continue
		}
		info, err := os.Stat(p.File)
		if err != nil {
			return nil, err
		}
		stamps = append(stamps, stamp{info.ModTime(), info.Size()})
	}
	return stamps, nil
}

func (f *Files) read(expiry expiries) (*tls.Config, error) {
	cert, err := f.keyPair()
	if err != nil {
		return nil, err
	}
	for _, der := range cert.Certificate {
		expiry.add(f.Cert.File, der)
	}
	c := &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: f.MinVersion, MaxVersion: f.MaxVersion, CipherSuites: f.CipherSuites}
	authorities := x509.NewCertPool()
	if f.CA.File != "" {
		if err := addAuthorities(authorities, f.CA, expiry); err != nil {
			return nil, err
		}
		c.RootCAs = authorities
	}
	if len(f.ClientCAs) > 0 {
		c.ClientAuth, c.ClientCAs = tls.RequireAndVerifyClientCert, authorities.Clone()
		if f.OptionalClientCert {
			c.ClientAuth = tls.VerifyClientCertIfGiven
		}
		for _, p := range f.ClientCAs {
			if err := addAuthorities(c.ClientCAs, p, expiry); err != nil {
				return nil, err
			}
		}
	}
	return c, nil
}

func (o Options) keyPair() (pair tls.Certificate, err error) {
	var key []byte
	cert, err := o.Cert.read()
	if err == nil {
		key, err = o.Key.read()
	}
	if err == nil {
		key, err = decryptKey(key, o.KeyPassword)
	}
	if err == nil {
		pair, err = tls.X509KeyPair(cert, key)
	}
	if err != nil {
		return pair, fmt.Errorf("load certificate %s with key %s: %w", o.Cert.File, o.Key.File, err)
	}
	return pair, nil
}

// addAuthorities adds the certificates of a PEM file.
func addAuthorities(to *x509.CertPool, p PEM, expiry expiries) error {
	text, err := p.read()
	if err != nil {
		return err
	}
	if !to.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s contains no valid PEM certificate", p.File)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		expiry.add(p.File, block.Bytes)
	}
	return nil
}
