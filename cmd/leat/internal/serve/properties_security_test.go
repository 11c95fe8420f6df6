package serve

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/testenv"
)

type brokerConfig struct{ name, byDefault, restrictive string }

func brokerConfigs(t *testing.T) (all []brokerConfig) {
	text, err := os.ReadFile("testdata/broker_configs.txt")
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		if line[0] != '#' {
			f := strings.Split(strings.TrimSpace(line)+"|", "|")
			all = append(all, brokerConfig{f[0], f[1], f[2]})
		}
	}
	require.Len(t, all, 362)
	return all
}

// effectOf returns the configuration that a properties file produces, without its warnings.
func effectOf(t *testing.T, text string) (effect Config, unused []string, err error) {
	c, err := configIn(t, "server.properties", text)
	unused = c.unused
	c.file, c.unused, c.notes = "", nil, nil
	return *c, unused, err
}

// With Kafka's default, unless that is empty, no property stops the broker. With a value that restricts access, under any
// prefix, it changes the configuration or fails by name, unless Kafka would not read it either.
func TestConfigEveryBrokerProperty(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	const base = `listeners=SASL_SSL://127.0.0.1:9092
ssl.keystore.type=PEM
ssl.keystore.location=keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=truststore.pem
listener.name.sasl_ssl.ssl.client.auth=requested
sasl.oauthbearer.jwks.endpoint.url=keys.json
`
	const listener = "listener.name.sasl_ssl."
	prefixes := []string{"", listener, "listener.name.SASL_SSL.", listener + "plain.", listener + "scram-sha-256.", listener + "scram-sha-512.", listener + "oauthbearer."}
	kafkaIgnores := func(prefix, name string) bool {
		mechanism := strings.TrimPrefix(strings.ToLower(prefix), listener)
		switch {
		case name == "ssl.client.auth":
			return prefix == ""
		case name == "sasl.jaas.config":
			return mechanism == ""
		case strings.HasPrefix(name, "sasl.oauthbearer."):
			return mechanism != "" && mechanism != "oauthbearer."
		}
		global := []string{"auto.create.topics.enable", "socket.request.max.bytes", "transaction.max.timeout.ms", "listeners"}
		return prefix == "" && name == "allow.everyone.if.no.acl.found" || // without an authorizer
			prefix != "" && slices.Contains(global, name)
	}
	before, _, err := effectOf(t, base)
	require.NoError(t, err)
	for _, p := range brokerConfigs(t) {
		_, _, err := effectOf(t, p.name+"="+p.byDefault+"\nlisteners=PLAINTEXT://127.0.0.1:9092\n")
		security, isSecurity := settings.FindSecurityProperty(p.name)
		if p.byDefault == "" && isSecurity && security.Use != settings.Harmless {
			require.ErrorContains(t, err, p.name+": is empty")
		} else if p.byDefault != "" || !strings.HasPrefix(p.name, "log.r") { // Kafka also rejects an empty number
			require.NoError(t, err, "the default of %s", p.name)
		}
		if p.restrictive == "" {
			_, _, err := effectOf(t, base+listener+p.name+"=1\n"+listener+"plain."+p.name+"=1\n")
			require.NoError(t, err, "%s restricts nothing", p.name)
			continue
		}
		for _, prefix := range prefixes {
			name := prefix + p.name
			after, unused, err := effectOf(t, base+name+"="+p.restrictive+"\n")
			switch {
			case err != nil:
				require.Contains(t, err.Error(), strings.TrimSuffix(p.name, ".type"), name)
			case kafkaIgnores(prefix, p.name):
				require.Contains(t, unused, name)
			default:
				require.NotEqual(t, before, after, "%s is ignored", name)
				require.NotContains(t, unused, name)
			}
		}
	}
}

func TestConfigRejectsEmptySecuritySettings(t *testing.T) {
	t.Parallel()
	names := append(slices.Collect(maps.Keys(settings.SecurityProperties)), "listener.name.plaintext.ssl.client.auth", "acl.enable",
		"listeners", "listener.security.protocol.map", "tls-client-ca", "admin", "sasl-enabled-mechanisms", "token-audience", "raft-tls-ca", "delete-topics")
	for _, name := range names {
		for _, file := range [][2]string{{"a.properties", name + "= "}, {"a.yaml", name + ":"}, {"a.yaml", name + `: ""`}, {"a.yaml", name + ": ${UNSET:-}"}} {
			_, err := configIn(t, file[0], file[1])
			require.ErrorContains(t, err, ":1: "+name+": is empty", file[1])
		}
	}
	for _, nobody := range []string{";", " ; ;", "User:", "User: ;"} {
		_, err := configIn(t, "a.properties", "super.users="+nobody)
		require.ErrorContains(t, err, ":1: super.users: is empty", nobody)
	}
	_, unused, err := effectOf(t, "ssl.endpoint.identification.algorithm=\nmetric.reporters=\nrack=\n")
	require.NoError(t, err, "these protect nothing")
	require.Len(t, unused, 2)
}

func TestConfigFailsClosed(t *testing.T) {
	t.Parallel()
	const (
		ssl   = "listeners=SSL://:9092\nssl.keystore.type=PEM\nssl.keystore.location=k.pem\n"
		sasl  = "listeners=SASL_PLAINTEXT://:9092\nsasl.oauthbearer.jwks.endpoint.url=k.json\n"
		own   = "listener.name.sasl_plaintext."
		node  = "node.id=1\ncontroller.quorum.voters=1@a:1,2@b:1\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:9092,C://:1\n"
		plain = sasl + own + "plain.sasl.jaas.config=" + settings.CommonSecurity + "plain.PlainLoginModule required "
	)
	for text, want := range map[string]string{
		"confluent.authorizer.access.rule.providers=x": "confluent.authorizer.access.rule.providers: may restrict access",
		"acl.enable=true":                                  "acl.enable: may restrict access",
		"delete.topics.enable=false":                       "did you mean delete.topic.enable?",
		ssl + "ssl.client.authh=required":                  "did you mean ssl.client.auth?",
		ssl + "listener.name.ssl.ssl.crl.location=x":       "ssl.crl.location: may restrict access",
		ssl + "ssl.client.auth=true":                       "ssl.client.auth: must be required",
		ssl + "ssl.client.auth=required":                   "ssl.client.auth: requires a CA",
		ssl + "ssl.enabled.protocols=TLSv1.1":              "ssl.enabled.protocols: must include",
		ssl + "ssl.cipher.suites=TLS_AES_256_GCM_SHA384":   "ssl.cipher.suites: individual TLS 1.3 suites",
		ssl + "ssl.cipher.suites=TLS_DHE_X":                "ssl.cipher.suites: has no suite",
		"listeners=SSL://:9092":                            "listeners: the listener uses TLS, but has no certificate",
		"listener.security.protocol.map=PLAINTEXT:SSL":     "the listener uses TLS, but has no certificate",
		"listeners=SECURE://:9092":                         "must map SECURE",
		"listeners=PLAINTEXT://:1,SSL://:2":                "the listener uses TLS, but has no certificate",
		"ssl.client.auth=required":                         "ssl.client.auth: may restrict access, but would have no effect",
		"sasl.enabled.mechanisms=PLAIN":                    "sasl.enabled.mechanisms: may restrict access, but would have no effect",
		"listener.name.a.ssl.client.auth=required":         "listeners does not define a",
		ssl + "listener.name.sll.ssl.client.auth=required": "listeners does not define sll",
		"max.connections.per.ip=0":                         "max.connections.per.ip: 0 would reject all clients",
		"authorizer.class.name=my.StandardAuthorizer":      "authorizer.class.name: only Kafka's",
		node + "listener.security.protocol.map=C:SSL":      "controller listener C uses TLS or SASL",
		plain + `user_a="${file:/secrets:s3cret}";`:        "config providers are not supported",
		plain + `user_a="s3cret`:                           "sasl.jaas.config: must have the form",
		sasl + own + "oauthbearer.sasl.jaas.config=" + settings.CommonSecurity + `oauthbearer.OAuthBearerLoginModule required unsecuredValidatorRequiredScope="s3cret";`: "option unsecuredValidatorRequiredScope",
	} {
		_, _, err := effectOf(t, text)
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "s3cret")
	}
	for _, text := range []string{"ssl.client.auth: {a: [b]}", "listeners: [[SSL]]", "ssl.client: {auth: required}"} {
		_, err := configIn(t, "leat.yaml", text)
		require.Error(t, err, text)
	}
}

// A file that required authentication in released versions must not start admitting anonymous
// clients.
func TestConfigKeepsAuthentication(t *testing.T) {
	t.Parallel()
	const authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nallow.everyone.if.no.acl.found=true\n"
	for _, text := range []string{
		authorizer,
		"super.users=User:ANONYMOUS\nadmin=root",
		"listeners=PLAINTEXT://:9092\nsuper.users=User:root",
		"listeners=PLAINTEXT://:9092\n" + authorizer + "admin=root",
		"listeners=PLAINTEXT://:9092\n" + authorizer + "super.users=User:root",
		"listeners=PLAINTEXT://:9092\n" + authorizer + "sasl.oauthbearer.jwks.endpoint.url=k.json",
		"listeners=SASL_PLAINTEXT://:9092\n" + authorizer + "super.users=User:ANONYMOUS",
	} {
		c, _, err := effectOf(t, text)
		require.NoError(t, err, text)
		c.access.adminPassword = "x"
		require.NoError(t, c.access.load(), text)
		require.NotNil(t, c.access.listenerOption, text)
		require.False(t, c.access.anonymous, text)
	}
}
