package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// markedEncodings are those in which Windows saves text.
var markedEncodings = []encoding.Encoding{
	unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
}

// connectionWith returns the connection that a --command-config file and flags describe. It does not connect.
func connectionWith(t *testing.T, text string, args ...string) (*connection, []kgo.Opt, error) {
	t.Helper()
	var c connection
	f := pflag.NewFlagSet("leat", pflag.ContinueOnError)
	c.addFlags(f, func(string) string { return "" })
	require.NoError(t, f.Parse(append(args, "--command-config", testenv.File(t, "client.properties", text))))
	o, err := c.options(nil)
	return &c, o, err
}

const (
	saslProperties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
	plainJAAS      = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "
)

func TestFilesWithByteOrderMark(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	_, certPEM, keyPEM := authority.Sign(t)
	for _, e := range markedEncodings {
		saved := func(text string) string { return encoded(t, e, strings.ReplaceAll(text, "\n", "\r\n")) }
		file := func(text string) string { return testenv.File(t, "file", saved(text)) }

		c, _, err := connectionWith(t, saved("bootstrap.servers=b:1\n"+saslProperties+plainJAAS+`username="ä" password="ö";`))
		require.NoError(t, err, e)
		require.Equal(t, []string{"b:1", "ä", "ö"}, append(c.brokers, c.login.user, c.login.password), e)

		server := mustLeat(t, "", "serve", "--check", "--in-memory", "--config", file("# a comment\nnum.partitions=3\n"))
		require.Contains(t, server, `default-partitions: "3"`, e)

		password, err := settings.ReadSecret("--password-file", file("pässword\n"), nil)
		require.NoError(t, err, e)
		require.Equal(t, "pässword", password, e)

		cert, key, ca := file(string(certPEM)), file(string(keyPEM)), file(string(authority.PEM))
		_, _, err = connectionWith(t, "", "--brokers=b:1", "--tls-ca", ca, "--tls-cert", cert, "--tls-key", key)
		require.NoError(t, err, e)
		keys := file(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"O2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ik"}]}`)
		mustLeat(t, "", "serve", "--check", "--in-memory", "--tls-client-ca", ca, "--tls-cert", cert, "--tls-key", key, "--token-keys", keys)
	}
}

func TestCommandConfigRejectsWhatItCannotHonor(t *testing.T) {
	t.Parallel()
	const ssl, login = "security.protocol=SSL\n", `username="a" password="secret"`
	for text, want := range map[string]string{
		"b\x00o\x00":                       ":1: contains a NUL byte",
		"a=b\n\xff\xfeb\x00":               ":2: contains a NUL byte",
		"# only a comment":                 "has no properties",
		"bootstrap.servers=":               ":1: bootstrap.servers: must name at least one broker",
		"security.protocol=":               ":1: security.protocol: is empty",
		ssl + "ssl.truststore.location=":   ":2: ssl.truststore.location: is empty",
		"bootstrap.server=b:1":             "did you mean bootstrap.servers?",
		"BOOTSTRAP_SERVERS=b:1":            "did you mean bootstrap.servers?",
		"\u200bbootstrap.servers=b:1":      "use bootstrap.servers",
		"bootstrap.servers,b":              "bootstrap.servers",
		`{"bootstrap.servers": "b:1"}`:     "use bootstrap.servers",
		"metadata.broker.list=b:1":         "use bootstrap.servers",
		"bootstrap.controllers=b:1":        "use bootstrap.servers",
		"export bootstrap.servers=b:1":     "contains another property",
		"acks=1\\\nsecurity.protocol=SSL":  "contains another property",
		"security.protocl=SSL":             "did you mean security.protocol?",
		"security.protocol=SASL":           `:1: security.protocol: "SASL" must be PLAINTEXT`,
		"consumer.security.protocol=SSL":   "may affect security",
		"ssl.truststore.location=ca.pem":   "would have no effect: set security.protocol",
		plainJAAS + login + ";":            "would have no effect: set security.protocol",
		ssl + "ssl.ca.location=ca.pem":     ":2: ssl.ca.location: may affect security",
		ssl + "ssl.provider=BCJSSE":        "leat uses Go's TLS",
		ssl + "ssl.enabled.protocols=SSL":  "must include TLSv1.2 or TLSv1.3",
		ssl + "ssl.cipher.suites=NONE":     "has no suite",
		ssl + "ssl.keystore.key=secret":    "must contain PEM text",
		ssl + "ssl.keystore.location=a":    ":2: ssl.keystore.location: Java keystores are not supported",
		ssl + "ssl.truststore.location=a":  ":2: ssl.truststore.location: Java keystores are not supported",
		"security.protocol=SASL_SSL":       "sasl.mechanism is required",
		saslProperties:                     "sasl.jaas.config must have username",
		saslProperties + "sasl.username=a": ":3: sasl.username: may affect security",

		ssl + "ssl.endpoint.identification.algorithm=ldaps":                                          "must be https",
		"security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI":                                          `:2: sasl.mechanism: "GSSAPI" must be`,
		saslProperties + "sasl.client.callback.handler.class=a.B":                                    "may affect security",
		saslProperties + plainJAAS + `user="a";`:                                                     ":3: sasl.jaas.config: must have username",
		saslProperties + plainJAAS + login + " tokenauth=true;":                                      "has an option that is not supported",
		saslProperties + "sasl.jaas.config=a.B required " + login + ";":                              "must name Kafka's",
		saslProperties + plainJAAS + `username="a" password="${f:secret}";` + "\nconfig.providers=f": "config providers are not supported",
	} {
		_, _, err := connectionWith(t, text)
		if assert.ErrorAs(t, err, new(*cli.UsageError), text) {
			assert.ErrorContains(t, err, want, text)
			assert.NotContains(t, err.Error(), "secret")
		}
	}
}

func TestCommandConfigMustNameFile(t *testing.T) {
	t.Parallel()
	var c connection
	f := pflag.NewFlagSet("leat", pflag.ContinueOnError)
	c.addFlags(f, func(string) string { return "" })
	require.NoError(t, f.Parse([]string{"--command-config="}))
	require.ErrorContains(t, c.applyFile(), "must name a file")
}

func TestCommandConfigLogin(t *testing.T) {
	t.Parallel()
	const jaas = plainJAAS + `username='a' password="${b:c}" /* password="old" */`
	const others = "\nacks=all\nallow.auto.create.topics=false\nbasic.auth.user.info=a:b\nssl.protocol=TLSv1.3\nsasl.login.class=\n" +
		"metadata.recovery.rebootstrap.trigger.ms=1\nclient.dns.lookup=use_all_dns_ips\nssl.truststore.location=unused.jks"
	secret := passwordFile(t, "p")
	for _, tt := range []struct {
		text string
		args []string
		want login
	}{
		{saslProperties + jaas + ";" + others, nil, login{user: "a", password: "${b:c}", mechanism: "PLAIN"}},
		{saslProperties + jaas, []string{"--sasl-mechanism=SCRAM-SHA-512"}, login{user: "a", password: "${b:c}", mechanism: "SCRAM-SHA-512"}},
		{saslProperties, []string{"--user=u", "--password-file", secret}, login{user: "u", passwordFile: secret, mechanism: "PLAIN"}},
		{"sasl.mechanism=PLAIN", []string{"--user=u", "--password-file", secret}, login{user: "u", passwordFile: secret, mechanism: "PLAIN"}},
		{"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER", []string{"--token-file", secret}, login{tokenFile: secret}},
		{"security.protocol=PLAINTEXT\nsasl.mechanism=PLAIN\n" + jaas, nil, login{}},
	} {
		c, _, err := connectionWith(t, tt.text, tt.args...)
		require.NoError(t, err, tt.text)
		require.Equal(t, tt.want, c.login, tt.text)
	}
}

// Each file is tried in a handshake with a TLS 1.2 server that requires a client certificate.
func TestCommandConfigTLS(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	_, certPEM, keyPEM := authority.Sign(t)
	inline := func(pem []byte) string { return strings.ReplaceAll(string(pem), "\n", " \\\n") + "\n" }
	keystore := "ssl.keystore.certificate.chain=" + inline(certPEM) + "ssl.keystore.key=" + inline(keyPEM)
	file := "security.protocol=SSL\n" + keystore + "ssl.truststore.certificates=" + inline(authority.PEM)
	const anyHost = "ssl.endpoint.identification.algorithm=\n"
	otherHost := func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 2)} }
	for name, tt := range map[string]struct {
		text   string
		server *tls.Config
		args   []string
		want   string
	}{
		"inline PEM":             {text: file, server: authority.Config(t)},
		"enabled by a flag":      {text: keystore + "ssl.truststore.location=overridden.jks", server: authority.Config(t), args: []string{"--tls-ca", testenv.File(t, "ca", string(authority.PEM))}},
		"other host":             {text: file, server: authority.Config(t, otherHost), want: "certificate is valid for 127.0.0.2"},
		"any host":               {text: file + anyHost, server: authority.Config(t, otherHost)},
		"any host, untrusted CA": {text: file + anyHost, server: certtest.New(t).Config(t), want: "unknown authority"},
		"only TLS 1.3":           {text: file + "ssl.enabled.protocols=TLSv1.3", server: authority.Config(t), want: "protocol version"},
		"only RSA":               {text: file + "ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", server: authority.Config(t), want: "handshake failure"},
	} {
		tt.server.MaxVersion, tt.server.ClientAuth, tt.server.ClientCAs = tls.VersionTLS12, tls.RequireAndVerifyClientCert, authority.Pool
		ln, err := tls.Listen("tcp", "127.0.0.1:0", tt.server)
		require.NoError(t, err)
		served := make(chan struct{})
		go func() {
			defer close(served)
			if conn, err := ln.Accept(); err == nil {
				_ = conn.(*tls.Conn).Handshake() // the client reports the outcome
				_ = conn.Close()
			}
		}()
		_, opts, err := connectionWith(t, tt.text, append(tt.args, "--brokers", ln.Addr().String())...)
		require.NoError(t, err, name)
		client, err := kgo.NewClient(opts...)
		require.NoError(t, err, name)
		conn, err := client.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))(t.Context(), "tcp", ln.Addr().String())
		client.Close()
		if tt.want != "" {
			assert.ErrorContains(t, err, tt.want, name)
		} else if assert.NoError(t, err, name) {
			_ = conn.Close() // the server may have closed first
		}
		require.NoError(t, ln.Close())
		<-served
	}
}
