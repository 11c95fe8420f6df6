package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// readTLS applies the ssl.* properties of the client listener. It reports whether clients must
// present a certificate.
func (b *kafkaBroker) readTLS(t *serveTLS) (certificates bool, err error) {
	for _, step := range []func(*serveTLS) error{b.keystore, b.clientAuth, b.versions} {
		if err := step(t); err != nil {
			return false, err
		}
	}
	return !t.optionalClientCert && (b.own["tls-client-ca"] || b.hasFlag("tls-client-ca")), nil
}

// pemStore returns the location of a keystore or truststore. Java's own formats are not supported.
func (b *kafkaBroker) pemStore(store string) (*securitySetting, error) {
	location := b.take("", store+".location")
	if location.value != "" && !strings.EqualFold(b.take("", store+".type").value, "PEM") {
		return nil, location.problem(b.file, "Java keystores are not supported; convert the certificate and key to PEM (openssl pkcs12 -nodes), "+
			"and set tls-cert, tls-key and tls-client-ca, or %s.type=PEM", store)
	}
	return location, nil
}

func (b *kafkaBroker) keystore(t *serveTLS) error {
	t.keyPassword = b.take("", "ssl.key.password").value
	if b.own["tls-cert"] && b.own["tls-key"] {
		return nil
	}
	if key, chain := b.take("", "ssl.keystore.key"), b.take("", "ssl.keystore.certificate.chain"); key.value != "" || chain.value != "" {
		if key.value == "" {
			return chain.problem(b.file, "needs ssl.keystore.key")
		} else if chain.value == "" {
			return key.problem(b.file, "needs ssl.keystore.certificate.chain")
		}
		b.take("", "ssl.keystore.type")
		var err error
		t.keyText, err = b.inlinePEM(key, "tls-key")
		if err == nil {
			t.certText, err = b.inlinePEM(chain, "tls-cert")
		}
		return err
	}
	file, err := b.pemStore("ssl.keystore")
	if err != nil {
		return err
	}
	if file.value == "" {
		return b.protocolSetting().problem(b.file, "the listener uses TLS, but has no certificate: set ssl.keystore.location, or tls-cert and tls-key, for %s",
			strings.ToUpper(b.clients.name))
	}
	b.setFlag(file.setting, "tls-cert", file.value) // contains certificate and key
	b.setFlag(file.setting, "tls-key", file.value)
	return nil
}

func (b *kafkaBroker) clientAuth(t *serveTLS) error {
	if b.clients.sasl && b.lookup(b.clients.name, "", "ssl.client.auth").listener == "" {
		return nil // a SASL_SSL listener ignores the property without its prefix (KIP-684)
	}
	auth := b.take("", "ssl.client.auth")
	switch strings.ToLower(auth.value) {
	case "", "none":
		return nil
	case "requested":
		t.optionalClientCert = !b.own["tls-client-ca"] // that flag makes certificates mandatory
	case "required":
	default:
		return auth.problem(b.file, "must be required, requested or none")
	}
	if b.own["tls-client-ca"] {
		return nil
	}
	if inline := b.take("", "ssl.truststore.certificates"); inline.value != "" {
		b.take("", "ssl.truststore.type")
		var err error
		t.clientCAText, err = b.inlinePEM(inline, "tls-client-ca")
		return err
	}
	file, err := b.pemStore("ssl.truststore")
	if err != nil {
		return err
	}
	if file.value == "" && t.optionalClientCert {
		auth.read = false // no certificate could be verified, and none is needed
		return nil
	}
	if file.value == "" {
		return auth.problem(b.file, "requires a CA for client certificates: set ssl.truststore.location, ssl.truststore.certificates or "+
			"tls-client-ca")
	}
	b.setFlag(file.setting, "tls-client-ca", file.value)
	return nil
}

// pemBlock matches a PEM block also after a properties file has dropped its line breaks.
var pemBlock = regexp.MustCompile(`(-----BEGIN [A-Z0-9 ]+-----)([A-Za-z0-9+/=\s]*)(-----END [A-Z0-9 ]+-----)`)

// inlinePEM returns the PEM text in a property, and sets the flag to the property's name in place
// of a file name.
func (b *kafkaBroker) inlinePEM(s *securitySetting, flag string) (string, error) {
	if b.own[flag] {
		return "", nil
	}
	text, err := restorePEM(s.value)
	if err != nil {
		return "", s.problem(b.file, "%v", err)
	}
	b.setFlag(s.setting, flag, s.name)
	return text, nil
}

// restorePEM returns the PEM blocks in a property's value, with their line breaks.
func restorePEM(value string) (string, error) {
	var text strings.Builder
	for _, block := range pemBlock.FindAllStringSubmatch(value, -1) {
		text.WriteString(block[1] + "\n" + strings.Join(strings.Fields(block[2]), "") + "\n" + block[3] + "\n")
	}
	if text.Len() == 0 {
		return "", errors.New("must contain PEM text")
	}
	return text.String(), nil
}

func (b *kafkaBroker) versions(t *serveTLS) error {
	protocols, suites := b.take("", "ssl.enabled.protocols"), b.take("", "ssl.cipher.suites")
	if err := t.setProtocols(protocols.value); err != nil {
		return protocols.problem(b.file, "%v", err)
	}
	if err := t.setCipherSuites(suites.value); err != nil {
		return suites.problem(b.file, "%v", err)
	}
	return nil
}

// tlsVersions holds the TLS versions and suites that a server or a client allows, as in tls.Config.
type tlsVersions struct {
	minVersion, maxVersion uint16
	cipherSuites           []uint16
}

// setProtocols applies ssl.enabled.protocols. It never enables a version below TLS 1.2.
func (t *tlsVersions) setProtocols(value string) error {
	names := splitList(value)
	switch v12, v13 := slices.Contains(names, "TLSv1.2"), slices.Contains(names, "TLSv1.3"); {
	case len(names) == 0, v12 && v13:
	case v12:
		t.maxVersion = tls.VersionTLS12
	case v13:
		t.minVersion = tls.VersionTLS13
	default:
		return errors.New("must include TLSv1.2 or TLSv1.3")
	}
	return nil
}

// setCipherSuites applies ssl.cipher.suites, after setProtocols. It restricts the TLS 1.2 suites; Go
// cannot disable individual TLS 1.3 suites.
func (t *tlsVersions) setCipherSuites(value string) error {
	names := splitList(value)
	if len(names) == 0 {
		return nil
	}
	var missing13 []string
	any13 := false
	for _, suite := range tls.CipherSuites() {
		switch listed, v13 := slices.Contains(names, suite.Name), slices.Contains(suite.SupportedVersions, tls.VersionTLS13); {
		case listed && v13:
			any13 = true
		case listed:
			t.cipherSuites = append(t.cipherSuites, suite.ID)
		case v13:
			missing13 = append(missing13, suite.Name)
		}
	}
	if !any13 {
		t.maxVersion = tls.VersionTLS12
	}
	if len(t.cipherSuites) == 0 {
		t.minVersion = tls.VersionTLS13
	}
	switch only12 := t.maxVersion == tls.VersionTLS12; {
	case only12 && t.minVersion == tls.VersionTLS13:
		return errors.New("has no suite that leat supports in an enabled TLS version")
	case !only12 && len(missing13) > 0:
		return fmt.Errorf("individual TLS 1.3 suites cannot be disabled: add %s, or remove all TLS 1.3 suites", strings.Join(missing13, " and "))
	}
	return nil
}

// checkController requires nodes to authenticate each other if Kafka's controllers would. Nodes use
// mTLS, with the client listener's versions and suites.
func (b *kafkaBroker) checkController() error {
	if !b.securesController() {
		return nil
	}
	if !b.own["raft-tls-ca"] {
		return b.protocolSetting().problem(b.file, "controller listener %s uses TLS or SASL; leat nodes authenticate each other with mTLS, which "+
			"requires raft-tls-ca", strings.ToUpper(b.controller.name))
	}
	for _, property := range []string{"ssl.enabled.protocols", "ssl.cipher.suites"} {
		if s := b.lookup(b.controller.name, "", property); s.value != "" && s.value != b.lookup(b.clients.name, "", property).value {
			return s.problem(b.file, "must be the same for the controller listener and the client listener")
		}
	}
	return nil
}
