package settings

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/base/textfile"
	"github.com/leatlog/leat/leatschema"
)

const (
	RegistryFlag, registryCAFlag = "schema-registry", "schema-registry-ca"
	// RegistryAuthEnv has no flag, which other users of the machine could see.
	RegistryAuthEnv = "LEAT_SCHEMA_REGISTRY_AUTH"
)

// RegistryConfig holds the flags of a schema registry.
type RegistryConfig struct {
	url, ca string
	Auth    string // user:password
}

// AddFlags does not take defaults from the environment, because the help would print a password in the URL.
func (c *RegistryConfig) AddFlags(f *pflag.FlagSet, purpose string) {
	f.StringVar(&c.url, RegistryFlag, "", "`URL` of a schema registry, "+purpose+"; env "+EnvName(RegistryFlag)+", and "+RegistryAuthEnv+" for user:password")
	f.StringVar(&c.ca, registryCAFlag, "", "PEM `file` with the CAs of an https schema registry (default the system's)")
}

// ApplyEnv fills in the settings that are not set yet.
func (c *RegistryConfig) ApplyEnv(getenv func(string) string) {
	if c.url == "" {
		c.url = getenv(EnvName(RegistryFlag))
	}
	if c.ca == "" && strings.HasPrefix(c.url, "https:") {
		c.ca = getenv(EnvName(registryCAFlag))
	}
	c.Auth = getenv(RegistryAuthEnv)
}

// Open returns the registry, or nil if none is set, and a function that releases it. It does not connect.
func (c *RegistryConfig) Open() (_ recordjson.Registry, release func(), _ error) {
	if c.ca != "" && !strings.HasPrefix(c.url, "https:") {
		return nil, nil, cli.Usagef("--%s requires --%s with an https URL", registryCAFlag, RegistryFlag)
	}
	if c.url == "" {
		return nil, func() {}, nil
	}
	var opts []leatschema.Option
	if c.Auth != "" {
		user, password, ok := strings.Cut(c.Auth, ":")
		if !ok {
			return nil, nil, cli.Usagef("%s must have the form user:password", RegistryAuthEnv)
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
			return nil, nil, cli.Usagef("--%s %s has no PEM certificate", registryCAFlag, c.ca)
		}
		opts = append(opts, leatschema.WithTLS(&tls.Config{RootCAs: roots}))
	}
	registry, err := leatschema.Open(c.url, opts...)
	if err != nil {
		return nil, nil, cli.Usagef("--%s: %w", RegistryFlag, err)
	}
	return registry, registry.Close, nil
}
