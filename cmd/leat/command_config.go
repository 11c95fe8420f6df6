package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access/tlsfile"
)

// This file reads --command-config, a Kafka client properties file. Like config_security.go it fails
// closed: a property that selects the brokers or secures the connection is applied, or is known to have
// no effect, or the command fails and names it.

// harmlessClientProperties look like security, but configure other services, or mechanisms and stores
// that a command rejects or replaces by --token-file. A trailing dot makes a prefix.
var harmlessClientProperties = []string{
	"allow.auto.create.topics", "config.providers", "config.providers.", "interceptor.classes", "confluent.monitoring.interceptor.",
	"schema.registry.", "basic.auth.", "bearer.auth.",
	"sasl.kerberos.", "sasl.oauthbearer.", "sasl.login.",
	"ssl.keymanager.algorithm", "ssl.keystore.password", "ssl.truststore.password", "ssl.secure.random.implementation",
}

var (
	propertyName = regexp.MustCompile(`^[a-z0-9._]+$`)
	// brokerWords matches the names that other programs have for bootstrap.servers.
	brokerWords = regexp.MustCompile(`(?i)(^|[^a-z])bootstrap|broker.?list|^(leat.)?brokers?$|^zookeeper.connect$`)
)

// clientFile holds the settings of --command-config.
type clientFile struct {
	path     string
	settings []settings.Setting
}

// get returns a property's value, and whether the file has the property.
func (f *clientFile) get(name string) (value string, ok bool) {
	i := slices.IndexFunc(f.settings, func(s settings.Setting) bool { return s.Name == name })
	if i < 0 {
		return "", false
	}
	return strings.TrimSpace(f.settings[i].Values[0]), true
}

func (f *clientFile) value(name string) string {
	value, _ := f.get(name)
	return value
}

// problem returns a UsageError that points to a property, which the file must have.
func (f *clientFile) problem(name, format string, args ...any) error {
	i := slices.IndexFunc(f.settings, func(s settings.Setting) bool { return s.Name == name })
	return f.settings[i].Problem(f.path, format, args...)
}

// applyFile applies --command-config. Explicit flags take precedence. Only the first call reads the
// file, which may be a pipe.
//
// Without security.protocol, the command rejects the file's TLS or SASL properties unless a flag turns
// their protocol on.
func (c *connection) applyFile() error {
	if c.file == "" && c.flags != nil && c.flags.Changed("command-config") && !c.flags.Changed("brokers") {
		return cli.Usagef("--command-config must name a file")
	}
	if c.file == "" || c.fileApplied {
		return nil
	}
	if err := c.readFile(); err != nil {
		return fmt.Errorf("--command-config: %w", err)
	}
	c.fileApplied = true
	return nil
}

func (c *connection) readFile() (err error) {
	f := &clientFile{path: c.file}
	text, err := settings.ReadText(c.file)
	if err != nil {
		return err
	}
	// A comment that is joined to one of ClientProperties is always an error, and never a doubt.
	f.settings, err = settings.ParseProperties(c.file, text, settings.NewNames(settings.ClientProperties))
	if err != nil {
		return err
	}
	if len(f.settings) == 0 && !c.flags.Changed("brokers") { // a failed export must not select the default brokers
		return cli.Usagef("%s has no properties; fix the file, or set --brokers", c.file)
	}
	if err := settings.CheckCount(c.file, f.settings); err != nil {
		return err
	}
	if err := f.rejectUnsupported(); err != nil {
		return err
	}
	if servers, ok := f.get("bootstrap.servers"); ok && !c.flags.Changed("brokers") {
		c.brokers = settings.SplitList(servers)
		if len(c.brokers) == 0 {
			return f.problem("bootstrap.servers", "must name at least one broker")
		}
	}
	protocol := strings.ToUpper(f.value("security.protocol"))
	if !slices.Contains([]string{"", "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}, protocol) {
		return f.problem("security.protocol", "%q must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", protocol)
	}
	c.tls = c.tls || strings.HasSuffix(protocol, "SSL")
	for _, part := range []struct {
		prefix string
		on     bool
		apply  func(*clientFile) error
	}{
		{"ssl.", c.usesTLS(), c.applyTLS},
		{"sasl.", strings.HasPrefix(protocol, "SASL") || protocol == "" && c.hasLoginFlag(), c.applySASL},
	} {
		if part.on {
			err = part.apply(f)
		} else if protocol == "" { // a protocol that is stated turns the properties off, as in Kafka
			err = f.rejectIdle(part.prefix)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rejectUnsupported returns an error for the first property that must not be ignored, and cannot be applied.
func (f *clientFile) rejectUnsupported() error {
	hasProviders := f.value("config.providers") != ""
	for _, s := range f.settings {
		value := f.value(s.Name)
		p, ofBroker := settings.SecurityProperties[s.Name]
		switch hint := settings.ClientProperties.Hint(s.Name); {
		case slices.Contains(settings.ClientProperties, s.Name):
			// An empty algorithm is Kafka's way to accept any host name, and --brokers may replace the servers.
			mayBeEmpty := s.Name == "ssl.endpoint.identification.algorithm" || s.Name == "bootstrap.servers"
			if value == "" && !mayBeEmpty {
				return s.Problem(f.path, "%v", settings.ErrEmpty)
			}
			if hasProviders && settings.Placeholder.MatchString(value) {
				return s.Problem(f.path, "config providers are not supported; replace the placeholder by its value")
			}
		case value == "" && propertyName.MatchString(s.Name), settings.MatchesProperty(harmlessClientProperties, s.Name), p.Neutral != nil && p.Use == settings.Rejected && p.Neutral(value):
		case hint != "":
			return s.Problem(f.path, "unknown property%s", hint)
		case brokerWords.MatchString(s.Name):
			return s.Problem(f.path, "is not supported; use bootstrap.servers")
		case ofBroker && p.Use == settings.Rejected && settings.SecurityWords.MatchString(s.Name):
			return s.Problem(f.path, "may affect security and is not supported: %s", p.Advice)
		case settings.SecurityWords.MatchString(s.Name):
			return s.Problem(f.path, "may affect security and is not supported; use the properties of Kafka's Java client, or remove it")
		}
	}
	return nil
}

// rejectIdle returns an error if the file configures TLS or SASL, as prefix says, which is not enabled.
func (f *clientFile) rejectIdle(prefix string) error {
	for _, name := range settings.ClientProperties {
		isDetail := strings.HasSuffix(name, ".type") || name == "ssl.endpoint.identification.algorithm"
		if strings.HasPrefix(name, prefix) && !isDetail && f.value(name) != "" {
			return f.problem(name, "would have no effect: set security.protocol")
		}
	}
	return nil
}

func (c *connection) applyTLS(f *clientFile) (err error) {
	if !c.flags.Changed("tls-ca") {
		if err := f.readPEM(&c.tlsFiles.CA, "ssl.truststore", "ssl.truststore.certificates"); err != nil {
			return err
		}
	}
	if !c.flags.Changed("tls-cert") { // a keystore contains the certificate and the key
		err = f.readPEM(&c.tlsFiles.Cert, "ssl.keystore", "ssl.keystore.certificate.chain")
	}
	if !c.flags.Changed("tls-key") && err == nil {
		err = f.readPEM(&c.tlsFiles.Key, "ssl.keystore", "ssl.keystore.key")
	}
	if err != nil {
		return err
	}
	c.tlsFiles.KeyPassword = cmp.Or(f.value("ssl.key.password"), c.tlsFiles.KeyPassword)
	var v settings.TlsVersions
	if err := v.SetProtocols(f.value("ssl.enabled.protocols")); err != nil {
		return f.problem("ssl.enabled.protocols", "%v", err)
	}
	if err := v.SetCipherSuites(f.value("ssl.cipher.suites")); err != nil {
		return f.problem("ssl.cipher.suites", "%v", err)
	}
	c.tlsFiles.MinVersion, c.tlsFiles.MaxVersion, c.tlsFiles.CipherSuites = v.MinVersion, v.MaxVersion, v.CipherSuites
	const identification = "ssl.endpoint.identification.algorithm"
	algorithm, ok := f.get(identification)
	if !settings.OneOf("", "https")(algorithm) {
		return f.problem(identification, "must be https, or empty to accept a certificate for any host name")
	}
	c.tlsFiles.AnyServerName = ok && algorithm == ""
	return nil
}

// readPEM sets to from the PEM text in the property inline, or else from the location of a store. It
// leaves to unchanged if the file has neither.
func (f *clientFile) readPEM(to *tlsfile.PEM, store, inline string) error {
	switch location := f.value(store + ".location"); {
	case f.value(inline) != "":
		text, err := settings.RestorePEM(f.value(inline))
		if err != nil {
			return f.problem(inline, "%v", err)
		}
		*to = tlsfile.PEM{File: inline, Text: text}
	case location == "":
	case !strings.EqualFold(f.value(store+".type"), "PEM"):
		return f.problem(store+".location", "Java keystores are not supported; convert the store to PEM (openssl pkcs12 -nodes) and set %s.type=PEM", store)
	default:
		*to = tlsfile.PEM{File: location}
	}
	return nil
}

// hasLoginFlag reports whether the command line has credentials, which replace those of the file.
func (c *connection) hasLoginFlag() bool { return c.flags.Changed("user") || c.login.tokenFile != "" }

func (c *connection) applySASL(f *clientFile) error {
	if c.login.tokenFile != "" {
		return nil
	}
	switch mechanism := f.value("sasl.mechanism"); {
	case c.flags.Changed("sasl-mechanism"), c.flags.Changed("user") && (mechanism == "" || c.login.user == ""):
	case mechanism == "":
		return f.problem("security.protocol", "sasl.mechanism is required")
	case !slices.Contains(settings.SASLMechanisms, mechanism):
		return f.problem("sasl.mechanism", "%q must be %s; for OAuth use --token-file", mechanism, strings.Join(settings.SASLMechanisms, ", "))
	default:
		c.login.mechanism = mechanism
	}
	if c.hasLoginFlag() {
		return nil
	}
	const property = "sasl.jaas.config"
	if f.value(property) == "" {
		return f.problem("security.protocol", "%s must have username and password", property)
	}
	module, options, err := settings.ParseJAAS(strings.TrimSuffix(f.value(property), ";") + ";")
	if err != nil {
		return f.problem(property, "%v", err)
	}
	var user, password string
	unsupported := false
	for _, o := range options {
		switch {
		case o.Name == "username":
			user = o.Value
		case o.Name == "password":
			password = o.Value
		case o.Name == "serviceName", strings.HasPrefix(o.Name, "user_"), o.Name == "tokenauth" && strings.EqualFold(o.Value, "false"): // unused by these modules
		default:
			unsupported = true
		}
	}
	switch {
	case user == "" || password == "":
		return f.problem(property, `must have username="..." and password="..."`)
	case unsupported:
		return f.problem(property, "has an option that is not supported; only username and password are") // the name may be part of a misquoted password
	case !strings.HasSuffix(module, "PlainLoginModule") && !strings.HasSuffix(module, "ScramLoginModule"):
		return f.problem(property, "must name Kafka's PlainLoginModule or ScramLoginModule")
	}
	c.login.user, c.login.password = user, password
	return nil
}
