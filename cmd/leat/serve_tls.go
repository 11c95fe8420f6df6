package main

import (
	"crypto/tls"
	"fmt"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access/tlsfile"
)

// serveTLS holds a server's TLS settings.
type serveTLS struct {
	cert, key, clientCA string        // files
	flagPrefix          string        // precedes tls-cert and tls-key in the names of the command's flags
	certs               *certificates // tracks the loaded files; may be nil

	// The other fields have no flags, only Kafka properties. Inline PEM text replaces the file.
	certText, keyText, clientCAText string
	keyPassword                     string
	optionalClientCert              bool
	tlsVersions
}

func (t *serveTLS) isSet() bool { return t.cert != "" || t.key != "" || t.clientCA != "" }

// flags names the flags of the certificate and the key, for error messages.
func (t *serveTLS) flags() string {
	return fmt.Sprintf("--%[1]stls-cert and --%[1]stls-key", t.flagPrefix)
}

// source returns a function that loads the files. nodesCA and check are set only for a cluster node.
func (t *serveTLS) source(nodesCA string, check func(next, last *tls.Config) error) func() (*tls.Config, error) {
	o := tlsfile.Options{
		Cert: tlsfile.PEM{File: t.cert, Text: t.certText}, Key: tlsfile.PEM{File: t.key, Text: t.keyText}, CA: tlsfile.PEM{File: nodesCA},
		KeyPassword: t.keyPassword, OptionalClientCert: t.optionalClientCert,
		MinVersion: t.minVersion, MaxVersion: t.maxVersion, CipherSuites: t.cipherSuites, CheckReload: check,
	}
	if t.clientCA != "" {
		o.ClientCAs = []tlsfile.PEM{{File: t.clientCA, Text: t.clientCAText}}
	}
	return t.certs.source(o)
}

// load returns the TLS configuration, or nil if TLS is not enabled.
func (t *serveTLS) load() (*tls.Config, error) {
	switch {
	case !t.isSet():
		return nil, nil
	case t.cert == "" || t.key == "":
		return nil, usagef("TLS requires both %s", t.flags())
	}
	return tlsfile.Listener(t.source("", nil))
}

func (c *serveConfig) kafkaOptions(t *tls.Config) []leat.KafkaOption {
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
	if c.access.listenerOption != nil {
		o = append(o, c.access.listenerOption)
	}
	if c.advertise != "" {
		o = append(o, leat.WithKafkaAdvertised(c.advertise))
	}
	return o
}

// clusterKafkaOptions is kafkaOptions for a cluster node, whose ClusterConfig already sets TLS and
// the client addresses.
func (c *serveConfig) clusterKafkaOptions() []leat.KafkaOption {
	clients := *c
	clients.advertise = ""
	return clients.kafkaOptions(nil)
}
