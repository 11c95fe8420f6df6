package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// applyFile applies the connection settings in --command-config, a Kafka client properties file.
// Explicit flags take precedence. Other properties are ignored.
func (c *connection) applyFile() error {
	if c.file == "" {
		return nil
	}
	text, err := os.ReadFile(c.file)
	if err != nil {
		return usagef("--command-config: %w", err)
	}
	all, err := parseProperties(text)
	if err != nil {
		return usagef("--command-config: %s:%w", c.file, err)
	}
	p := make(map[string]setting, len(all))
	for _, s := range all {
		p[s.name] = s
	}
	set := func(flag string, to *string, value string) {
		if value != "" && !c.flags.Changed(flag) {
			*to = value
		}
	}
	value := func(name string) string {
		if s, ok := p[name]; ok {
			return strings.TrimSpace(s.values[0])
		}
		return ""
	}
	problem := func(name, format string, args ...any) error {
		s := p[name]
		return s.problem(c.file, format, args...)
	}
	if servers := splitList(value("bootstrap.servers")); len(servers) > 0 && !c.flags.Changed("brokers") {
		c.brokers = servers
	}
	protocol := strings.ToUpper(value("security.protocol"))
	if !slices.Contains([]string{"", "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}, protocol) {
		return problem("security.protocol", "%q must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", protocol)
	}
	if strings.HasSuffix(protocol, "SSL") {
		c.tls = true
		for _, store := range []string{"ssl.truststore", "ssl.keystore"} {
			if value(store+".location") != "" && !strings.EqualFold(value(store+".type"), "PEM") {
				return problem(store+".location", "Java keystores are not supported; convert the store to PEM (openssl pkcs12 -nodes) and set %s.type=PEM", store)
			}
		}
		set("tls-ca", &c.tlsCA, value("ssl.truststore.location"))
		set("tls-cert", &c.tlsCert, value("ssl.keystore.location")) // contains certificate and key
		set("tls-key", &c.tlsKey, value("ssl.keystore.location"))
	}
	if !strings.HasPrefix(protocol, "SASL") {
		return nil
	}
	mechanism, jaas := value("sasl.mechanism"), value("sasl.jaas.config")
	if !slices.Contains(mechanisms, mechanism) {
		if mechanism == "" {
			return usagef("--command-config: %s: sasl.mechanism is required when security.protocol is %s", c.file, protocol)
		}
		return problem("sasl.mechanism", "%q must be %s; for OAuth use --token-file", mechanism, strings.Join(mechanisms, ", "))
	}
	user, password, err := jaasLogin(jaas)
	if err != nil {
		if jaas == "" {
			return usagef("--command-config: %s: sasl.jaas.config must have username and password", c.file)
		}
		return problem("sasl.jaas.config", "%v", err)
	}
	if c.flags.Changed("user") {
		return nil // --user has its own password
	}
	c.login.user, c.login.password = user, password
	set("sasl-mechanism", &c.login.mechanism, mechanism)
	return nil
}

// jaasOption matches an option in a JAAS line, and jaasEscape a backslash escape in its value.
var (
	jaasOption = regexp.MustCompile(`(\w+)\s*=\s*"((?:[^"\\]|\\.)*)"`)
	jaasEscape = regexp.MustCompile(`\\(.)`)
)

// jaasLogin returns the user and password of a line such as
//
//	org.apache.kafka.common.security.scram.ScramLoginModule required username="a" password="b";
//
// Its errors do not quote the line.
func jaasLogin(line string) (user, password string, err error) {
	for _, m := range jaasOption.FindAllStringSubmatch(line, -1) {
		value := jaasEscape.ReplaceAllString(m[2], "$1")
		switch m[1] {
		case "username":
			user = value
		case "password":
			password = value
		}
	}
	if user == "" || password == "" {
		return "", "", fmt.Errorf(`must have username="..." and password="..."`)
	}
	return user, password, nil
}
