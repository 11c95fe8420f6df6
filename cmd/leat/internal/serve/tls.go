package serve

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/replication"
)

// TLS holds a server's TLS settings.
type TLS struct {
	Cert, Key, clientCA string        // files
	FlagPrefix          string        // precedes tls-cert and tls-key in the names of the command's flags
	certs               *certificates // tracks the loaded files; may be nil

	// The other fields have no flags, only Kafka properties. Inline PEM text replaces the file.
	certText, keyText, clientCAText string
	keyPassword                     string
	optionalClientCert              bool
	settings.TlsVersions
}

func (t *TLS) isSet() bool { return t.Cert != "" || t.Key != "" || t.clientCA != "" }

// flags names the flags of the certificate and the key, for error messages.
func (t *TLS) flags() string {
	return fmt.Sprintf("--%[1]stls-cert and --%[1]stls-key", t.FlagPrefix)
}

// source returns a function that loads the files. nodesCA and check are set only for a cluster node.
func (t *TLS) source(nodesCA string, check func(next, last *tls.Config) error) func() (*tls.Config, error) {
	o := tlsfile.Options{
		Cert: tlsfile.PEM{File: t.Cert, Text: t.certText}, Key: tlsfile.PEM{File: t.Key, Text: t.keyText}, CA: tlsfile.PEM{File: nodesCA},
		KeyPassword: t.keyPassword, OptionalClientCert: t.optionalClientCert,
		MinVersion: t.MinVersion, MaxVersion: t.MaxVersion, CipherSuites: t.CipherSuites, CheckReload: check,
	}
	if t.clientCA != "" {
		o.ClientCAs = []tlsfile.PEM{{File: t.clientCA, Text: t.clientCAText}}
	}
	return t.certs.source(o)
}

// Load returns the TLS configuration, or nil if TLS is not enabled.
func (t *TLS) Load() (*tls.Config, error) {
	switch {
	case !t.isSet():
		return nil, nil
	case t.Cert == "" || t.Key == "":
		return nil, cli.Usagef("TLS requires both %s", t.flags())
	}
	return tlsfile.Listener(t.source("", nil))
}

func (c *Config) kafkaOptions(t *tls.Config) []leat.KafkaOption {
	limits := c.limits
	limits.RequestBytes, limits.FetchBytes = int(c.requestBytes), int(c.fetchBytes)
	limits.MemoryBytes = int64(c.memoryBytes)
	o := []leat.KafkaOption{leat.WithKafkaLimits(limits)}
	if t != nil {
		o = append(o, leat.WithKafkaTLS(t))
	}
	if c.insecure {
		o = append(o, leat.WithKafkaInsecure())
	}
	if c.allowDial {
		o = append(o, leat.WithKafkaDial())
	}
	if c.access.listenerOption != nil {
		o = append(o, c.access.listenerOption)
	}
	if c.advertise != "" {
		o = append(o, leat.WithKafkaAdvertised(c.advertise))
	}
	return o
}

// clusterKafkaOptions is kafkaOptions for a cluster node, whose replication.Config already sets TLS and
// the client addresses.
func (c *Config) clusterKafkaOptions() []leat.KafkaOption {
	clients := *c
	clients.advertise = ""
	return clients.kafkaOptions(nil)
}

// certificates holds the TLS files that a server uses. All are added before it starts serving.
type certificates struct {
	logger *slog.Logger
	all    []*tlsfile.Files
	node   *tlsfile.Files // those of all that identify a cluster node, or nil
}

// source adds files, and returns the function that loads them. Only a cluster node's own files come
// with a CheckReload. c may be nil.
func (c *certificates) source(o tlsfile.Options) func() (*tls.Config, error) {
	if c == nil {
		return o.Source()
	}
	isNode := o.CheckReload != nil
	if !isNode {
		o.CheckReload = func(next, last *tls.Config) error { return c.checkReload(o.Cert, next, last) }
	}
	files := tlsfile.NewFiles(o, c.logger)
	if isNode {
		c.node = files
	}
	c.all = append(c.all, files)
	return files.Config
}

// reload reads all files again, and logs the outcome.
func (c *certificates) reload() {
	if len(c.all) == 0 {
		c.logger.Info("SIGHUP ignored: TLS is not enabled, and other settings need a restart")
	}
	for _, files := range slices.Backward(c.all) { // the node's are last, and the others follow them
		files.Reload()
	}
}

// checkReload keeps a listener from replacing a certificate that is within its validity period by one
// that is not. A listener that shares the node's certificate accepts only what the node accepts.
func (c *certificates) checkReload(cert tlsfile.PEM, next, last *tls.Config) error {
	if c.node != nil && c.node.Cert == cert {
		node, err := c.node.Config()
		if err == nil && !bytes.Equal(node.Certificates[0].Certificate[0], next.Certificates[0].Certificate[0]) {
			err = errors.New("the cluster node has not accepted this certificate")
		}
		return err
	}
	if err := checkValidity(next); err != nil && checkValidity(last) == nil {
		return err
	}
	return nil
}

// checkValidity returns an error if the certificate is outside its validity period.
func checkValidity(t *tls.Config) error {
	leaf, err := x509.ParseCertificate(t.Certificates[0].Certificate[0])
	switch now := time.Now(); {
	case err != nil:
		return err
	case now.After(leaf.NotAfter):
		return fmt.Errorf("certificate expired on %s", leaf.NotAfter.Format(time.RFC3339))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("certificate is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	}
	return nil
}

// warnOfInvalid logs each certificate in use that is outside its validity period.
func (c *certificates) warnOfInvalid() {
	seen := make(map[string]bool)
	for _, files := range c.all {
		t, err := files.Config()
		if err == nil {
			err = checkValidity(t)
		}
		if err != nil && !seen[files.Cert.File] {
			seen[files.Cert.File] = true
			c.logger.Warn("TLS certificate is invalid; clients will reject it", "certificate", files.Cert.File, "err", err)
		}
	}
}

// nodeReloadCheck returns the CheckReload of a cluster node. It makes the checks of startup, and keeps
// the certificate and the nodes' CA consistent while they are replaced one after the other.
func nodeReloadCheck(node replication.Config) func(next, last *tls.Config) error {
	node.Kafka, node.Listeners = nil, nil
	node.Join, node.Seeds = false, map[uint64]string{node.NodeID: node.RaftAddr} // a member may run without valid seeds
	return func(next, last *tls.Config) error {
		node := node
		node.TLS = func() (*tls.Config, error) { return next, nil }
		if err := (leat.Config{InMemory: true, Cluster: &node}).Validate(); err != nil {
			return err
		}
		// A node may run with a certificate that only the other nodes' CA files can verify.
		if err := checkIssuer(next); err != nil && !errors.As(checkIssuer(last), new(x509.UnknownAuthorityError)) {
			return fmt.Errorf("certificate cannot be verified with --raft-tls-ca: %w", err)
		}
		return nil
	}
}

// checkIssuer verifies the certificate against RootCAs.
func checkIssuer(t *tls.Config) error {
	chain, err := x509.ParseCertificates(slices.Concat(t.Certificates[0].Certificate...))
	if err != nil {
		return err
	}
	o := x509.VerifyOptions{Roots: t.RootCAs, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err = chain[0].Verify(o)
	return err
}

// expiry returns when the first certificate in use from each file expires.
func (c *certificates) expiry() map[string]time.Time {
	first := make(map[string]time.Time)
	for _, files := range c.all {
		for file, at := range files.Expiry() {
			if other, ok := first[file]; !ok || at.Before(other) {
				first[file] = at
			}
		}
	}
	return first
}
