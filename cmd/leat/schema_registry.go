package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/admin/recordjson"
	"github.com/leatlog/leat/internal/base/textfile"
	"github.com/leatlog/leat/leatschema"
)

const (
	registryFlag, registryCAFlag = "schema-registry", "schema-registry-ca"
	// registryAuthEnv has no flag, which other users of the machine could see.
	registryAuthEnv = "LEAT_SCHEMA_REGISTRY_AUTH"
)

// registryConfig holds the flags of a schema registry.
type registryConfig struct {
	url, ca string
	auth    string // user:password
}

// addFlags does not take defaults from the environment, because the help would print a password in the URL.
func (c *registryConfig) addFlags(f *pflag.FlagSet, purpose string) {
	f.StringVar(&c.url, registryFlag, "", "`URL` of a schema registry, "+purpose+"; env "+envName(registryFlag)+", and "+registryAuthEnv+" for user:password")
	f.StringVar(&c.ca, registryCAFlag, "", "PEM `file` with the CAs of an https schema registry (default the system's)")
}

// applyEnv fills in the settings that are not set yet.
func (c *registryConfig) applyEnv(getenv func(string) string) {
	if c.url == "" {
		c.url = getenv(envName(registryFlag))
	}
	if c.ca == "" && strings.HasPrefix(c.url, "https:") {
		c.ca = getenv(envName(registryCAFlag))
	}
	c.auth = getenv(registryAuthEnv)
}

// open returns the registry, or nil if none is set, and a function that releases it. It does not connect.
func (c *registryConfig) open() (_ recordjson.Registry, release func(), _ error) {
	if c.ca != "" && !strings.HasPrefix(c.url, "https:") {
		return nil, nil, usagef("--%s requires --%s with an https URL", registryCAFlag, registryFlag)
	}
	if c.url == "" {
		return nil, func() {}, nil
	}
	var opts []leatschema.Option
	if c.auth != "" {
		user, password, ok := strings.Cut(c.auth, ":")
		if !ok {
			return nil, nil, usagef("%s must have the form user:password", registryAuthEnv)
		}
		opts = append(opts, leatschema.WithBasicAuth(user, password))
	}
	if c.ca != "" {
		pem, err := textfile.Read(c.ca, textfile.PEMBytesMax)
		if err != nil {
			return nil, nil, fmt.Errorf("--%s: %w", registryCAFlag, err)
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return nil, nil, usagef("--%s %s has no PEM certificate", registryCAFlag, c.ca)
		}
		opts = append(opts, leatschema.WithTLS(&tls.Config{RootCAs: roots}))
	}
	registry, err := leatschema.Open(c.url, opts...)
	if err != nil {
		return nil, nil, usagef("--%s: %w", registryFlag, err)
	}
	return registry, registry.Close, nil
}
