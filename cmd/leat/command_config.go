package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/access/tlsfile"
)

// This file reads --command-config, a Kafka client properties file. Like config_security.go it fails
// closed: a property that selects the brokers or secures the connection is applied, or is known to have
// no effect, or the command fails and names it.

// clientProperties are the properties that a command applies.
var clientProperties = nearNames{
	"bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.jaas.config",
	"ssl.truststore.location", "ssl.truststore.type", "ssl.truststore.certificates",
	"ssl.keystore.location", "ssl.keystore.type", "ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.password",
	"ssl.enabled.protocols", "ssl.cipher.suites", "ssl.endpoint.identification.algorithm",
}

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
	settings []setting
}

// get returns a property's value, and whether the file has the property.
func (f *clientFile) get(name string) (value string, ok bool) {
	i := slices.IndexFunc(f.settings, func(s setting) bool { return s.name == name })
	if i < 0 {
		return "", false
	}
	return strings.TrimSpace(f.settings[i].values[0]), true
}

func (f *clientFile) value(name string) string {
	value, _ := f.get(name)
	return value
}

// problem returns a usageError that points to a property, which the file must have.
func (f *clientFile) problem(name, format string, args ...any) error {
	i := slices.IndexFunc(f.settings, func(s setting) bool { return s.name == name })
	return f.settings[i].problem(f.path, format, args...)
}

// applyFile applies --command-config. Explicit flags take precedence. Only the first call reads the
// file, which may be a pipe.
//
// Without security.protocol, the command rejects the file's TLS or SASL properties unless a flag turns
// their protocol on.
func (c *connection) applyFile() error {
	if c.file == "" && c.flags != nil && c.flags.Changed("command-config") && !c.flags.Changed("brokers") {
		return usagef("--command-config must name a file")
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
	text, err := readConfigText(c.file)
	if err != nil {
		return err
	}
	// A comment that is joined to one of clientProperties is always an error, and never a doubt.
	f.settings, err = parseProperties(c.file, text, newSettingNames(clientProperties))
	if err != nil {
		return err
	}
	if len(f.settings) == 0 && !c.flags.Changed("brokers") { // a failed export must not select the default brokers
		return usagef("%s has no properties; fix the file, or set --brokers", c.file)
	}
	if err := checkSettingCount(c.file, f.settings); err != nil {
		return err
	}
	if err := f.rejectUnsupported(); err != nil {
		return err
	}
	if servers, ok := f.get("bootstrap.servers"); ok && !c.flags.Changed("brokers") {
		c.brokers = splitList(servers)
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
		value := f.value(s.name)
		p, ofBroker := securityProperties[s.name]
		switch hint := clientProperties.hint(s.name); {
		case slices.Contains(clientProperties, s.name):
			if hasProviders && placeholder.MatchString(value) {
				return s.problem(f.path, "config providers are not supported; replace the placeholder by its value")
			}
		case value == "" && propertyName.MatchString(s.name), matchesProperty(harmlessClientProperties, s.name), p.neutral != nil && p.use == rejected && p.neutral(value):
		case hint != "":
			return s.problem(f.path, "unknown property%s", hint)
		case brokerWords.MatchString(s.name):
			return s.problem(f.path, "is not supported; use bootstrap.servers")
		case ofBroker && p.use == rejected && securityWords.MatchString(s.name):
			return s.problem(f.path, "may affect security and is not supported: %s", p.advice)
		case securityWords.MatchString(s.name):
			return s.problem(f.path, "may affect security and is not supported; use the properties of Kafka's Java client, or remove it")
		}
	}
	return nil
}

// rejectIdle returns an error if the file configures TLS or SASL, as prefix says, which is not enabled.
func (f *clientFile) rejectIdle(prefix string) error {
	for _, name := range clientProperties {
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
	var v tlsVersions
	if err := v.setProtocols(f.value("ssl.enabled.protocols")); err != nil {
		return f.problem("ssl.enabled.protocols", "%v", err)
	}
	if err := v.setCipherSuites(f.value("ssl.cipher.suites")); err != nil {
		return f.problem("ssl.cipher.suites", "%v", err)
	}
	c.tlsFiles.MinVersion, c.tlsFiles.MaxVersion, c.tlsFiles.CipherSuites = v.minVersion, v.maxVersion, v.cipherSuites
	const identification = "ssl.endpoint.identification.algorithm"
	algorithm, ok := f.get(identification)
	if !oneOf("", "https")(algorithm) {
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
		text, err := restorePEM(f.value(inline))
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
	case !slices.Contains(mechanisms, mechanism):
		return f.problem("sasl.mechanism", "%q must be %s; for OAuth use --token-file", mechanism, strings.Join(mechanisms, ", "))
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
	module, options, err := parseJAAS(strings.TrimSuffix(f.value(property), ";") + ";")
	if err != nil {
		return f.problem(property, "%v", err)
	}
	var user, password string
	unsupported := false
	for _, o := range options {
		switch {
		case o.name == "username":
			user = o.value
		case o.name == "password":
			password = o.value
		case o.name == "serviceName", strings.HasPrefix(o.name, "user_"), o.name == "tokenauth" && strings.EqualFold(o.value, "false"): // unused by these modules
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
