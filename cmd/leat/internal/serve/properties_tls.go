package serve

import (
	"strings"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// readTLS applies the ssl.* properties of the client listener. It reports whether clients must
// present a certificate.
func (b *kafkaBroker) readTLS(t *TLS) (certificates bool, err error) {
	for _, step := range []func(*TLS) error{b.keystore, b.clientAuth, b.versions} {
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
		return nil, location.Problem(b.file, "Java keystores are not supported; convert the certificate and key to PEM (openssl pkcs12 -nodes), "+
			"and set tls-cert, tls-key and tls-client-ca, or %s.type=PEM", store)
	}
	return location, nil
}

func (b *kafkaBroker) keystore(t *TLS) error {
	t.keyPassword = b.take("", "ssl.key.password").value
	if b.own["tls-cert"] && b.own["tls-key"] {
		return nil
	}
	if key, chain := b.take("", "ssl.keystore.key"), b.take("", "ssl.keystore.certificate.chain"); key.value != "" || chain.value != "" {
		if key.value == "" {
			return chain.Problem(b.file, "needs ssl.keystore.key")
		} else if chain.value == "" {
			return key.Problem(b.file, "needs ssl.keystore.certificate.chain")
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
		return b.protocolSetting().Problem(b.file, "the listener uses TLS, but has no certificate: set ssl.keystore.location, or tls-cert and tls-key, for %s",
			strings.ToUpper(b.clients.name))
	}
	b.setFlag(file.Setting, "tls-cert", file.value) // contains certificate and key
	b.setFlag(file.Setting, "tls-key", file.value)
	return nil
}

func (b *kafkaBroker) clientAuth(t *TLS) error {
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
		return auth.Problem(b.file, "must be required, requested or none")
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
		return auth.Problem(b.file, "requires a CA for client certificates: set ssl.truststore.location, ssl.truststore.certificates or "+
			"tls-client-ca")
	}
	b.setFlag(file.Setting, "tls-client-ca", file.value)
	return nil
}

// inlinePEM returns the PEM text in a property, and sets the flag to the property's name in place
// of a file name.
func (b *kafkaBroker) inlinePEM(s *securitySetting, flag string) (string, error) {
	if b.own[flag] {
		return "", nil
	}
	text, err := settings.RestorePEM(s.value)
	if err != nil {
		return "", s.Problem(b.file, "%v", err)
	}
	b.setFlag(s.Setting, flag, s.Name)
	return text, nil
}

func (b *kafkaBroker) versions(t *TLS) error {
	protocols, suites := b.take("", "ssl.enabled.protocols"), b.take("", "ssl.cipher.suites")
	if err := t.SetProtocols(protocols.value); err != nil {
		return protocols.Problem(b.file, "%v", err)
	}
	if err := t.SetCipherSuites(suites.value); err != nil {
		return suites.Problem(b.file, "%v", err)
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
		return b.protocolSetting().Problem(b.file, "controller listener %s uses TLS or SASL; leat nodes authenticate each other with mTLS, which "+
			"requires raft-tls-ca", strings.ToUpper(b.controller.name))
	}
	for _, property := range []string{"ssl.enabled.protocols", "ssl.cipher.suites"} {
		if s := b.lookup(b.controller.name, "", property); s.value != "" && s.value != b.lookup(b.clients.name, "", property).value {
			return s.Problem(b.file, "must be the same for the controller listener and the client listener")
		}
	}
	return nil
}
