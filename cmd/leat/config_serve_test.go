package main

import (
	"crypto/ed25519"
	"crypto/tls"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// serveProperties starts a broker with a server.properties, and returns its address.
func serveProperties(t *testing.T, text string) string {
	p, r := startServe(t, "--in-memory", "--config", testenv.File(t, "server.properties", text))
	t.Cleanup(func() { require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics()) })
	return r.Listen
}

// Each file is tried with every kind of client: exactly those that Kafka admits can create a topic.
func TestServePropertiesAdmitSameClientsAsKafka(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	cert, certPEM, keyPEM := authority.Sign(t)
	untrusted, _, _ := certtest.New(t).Sign(t)
	withTLS := func(version uint16, certs ...tls.Certificate) kgo.Opt {
		c := &tls.Config{RootCAs: authority.Pool, MaxVersion: version}
		if len(certs) > 0 { // regardless of the CAs that the broker requests
			c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certs[0], nil }
		}
		return kgo.DialTLSConfig(c)
	}
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	keySet, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}})
	require.NoError(t, err)
	token := func(audience ...string) kgo.Opt {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
		require.NoError(t, err)
		text, err := jwt.Signed(signer).Claims(jwt.Claims{Subject: "shop", Audience: audience,
			IssuedAt: jwt.NewNumericDate(time.Now()), Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}).Serialize()
		require.NoError(t, err)
		return kgo.SASL(oauth.Auth{Token: text}.AsMechanism())
	}
	root := scram.Auth{User: "root", Pass: "r00t"}
	rootByPlain := kgo.SASL(plain.Auth{User: "root", Pass: "r00t"}.AsMechanism())
	clients := map[string][]kgo.Opt{
		"anonymous": nil, "tls": {withTLS(0)}, "tls1.2": {withTLS(tls.VersionTLS12)}, "cert": {withTLS(0, cert)}, "stranger": {withTLS(0, untrusted)},
		"plain": {rootByPlain}, "tls+plain": {withTLS(0), rootByPlain}, "cert+plain": {withTLS(0, cert), rootByPlain},
		"scram256": {kgo.SASL(root.AsSha256Mechanism())}, "scram512": {kgo.SASL(root.AsSha512Mechanism())},
		"jaas":  {kgo.SASL(plain.Auth{User: "shop", Pass: "se cret"}.AsMechanism())},
		"token": {token()}, "token-kafka": {token("kafka")}, "token-wiki": {token("wiki")},
	}

	prefixed := func(prefix, lines string) (out string) {
		for line := range strings.Lines(lines) {
			out += "listener.name." + prefix + "." + line
		}
		return out
	}
	oneLine := func(pem []byte) string { return strings.ReplaceAll(string(pem), "\n", " \\\n  ") + "\n" }
	listener := func(protocol string) string { return "listeners=" + protocol + "://127.0.0.1:0\n" }
	const (
		required   = "ssl.client.auth=required\n"
		authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
		audience   = "sasl.oauthbearer.expected.audience=account, kafka\n"
	)
	var (
		keys  = "ssl.keystore.type=PEM\nssl.keystore.location=" + testenv.File(t, "both.pem", string(keyPEM)+string(certPEM)) + "\n"
		trust = "ssl.truststore.type=PEM\nssl.truststore.location=" + testenv.File(t, "ca.pem", string(authority.PEM)) + "\n"
		admin = "admin=root\nadmin-password-file=" + passwordFile(t, "r00t") + "\n"
		jwks  = "sasl.oauthbearer.jwks.endpoint.url=file://" + testenv.File(t, "keys.json", string(keySet)) + "\n"
		ssl   = listener("SSL")
		sasl  = listener("SASL_PLAINTEXT")
		oauth = sasl + "sasl.enabled.mechanisms=OAUTHBEARER\n"
	)
	for _, tt := range []struct{ name, text, admitted string }{
		{"inert settings", listener("PLAINTEXT") + keys + required + "allow.everyone.if.no.acl.found=true\nconnections.max.reauth.ms=9000\nsasl.enabled.mechanisms=GSSAPI", "anonymous"},
		{"anonymous super user", listener("PLAINTEXT") + authorizer + "super.users=User:ANONYMOUS", "anonymous"},
		{"authorizer without ACLs", listener("PLAINTEXT") + authorizer + "allow.everyone.if.no.acl.found=true", "anonymous"},
		{"TLS of the listener", ssl + prefixed("ssl", keys+trust+required) + "ssl.client.auth=none\nssl.principal.mapping.rules=DEFAULT", "cert"},
		{"inline PEM", ssl + required + "ssl.keystore.key=" + oneLine(keyPEM) + "ssl.keystore.certificate.chain=" + oneLine(certPEM) + "ssl.truststore.certificates=" + oneLine(authority.PEM), "cert"},
		{"optional certificate", ssl + keys + trust + "ssl.client.auth=requested\nssl.enabled.protocols=TLSv1.3", "cert tls"},
		{"suite for another key", ssl + keys + "ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", ""},
		{"SASL_SSL", listener("SASL_SSL") + admin + keys + trust + required, "cert+plain tls+plain"},
		{"SASL_SSL with certificates", listener("SASL_SSL") + admin + keys + trust + prefixed("sasl_ssl", required), "cert+plain"},
		{"one mechanism", sasl + admin + jwks + "sasl.enabled.mechanisms=PLAIN\n" + prefixed("sasl_plaintext", "sasl.enabled.mechanisms=SCRAM-SHA-512,GSSAPI"), "scram512"},
		{"JAAS users", sasl + prefixed("sasl_plaintext.plain", "sasl.jaas.config="+settings.CommonSecurity+`plain.PlainLoginModule required user_shop="se cret";`), "jaas"},
		{"no audience", oauth + jwks, "token"},
		{"audiences of the mechanism", oauth + prefixed("sasl_plaintext.oauthbearer", jwks+audience), "token-kafka"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			addr := serveProperties(t, tt.text)
			var admitted []string
			for _, name := range slices.Sorted(maps.Keys(clients)) {
				client, err := kgo.NewClient(append(slices.Clone(clients[name]), kgo.SeedBrokers(addr), kgo.RequestRetries(0))...)
				require.NoError(t, err)
				req := kmsg.NewPtrCreateTopicsRequest()
				req.ValidateOnly, req.Topics = true, []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: 1}}
				resp, err := req.RequestWith(testContext(t), client.SeedBrokers()[0])
				client.Close()
				if err == nil && resp.Topics[0].ErrorCode == 0 {
					admitted = append(admitted, name)
				}
			}
			require.Equal(t, tt.admitted, strings.Join(admitted, " "))
		})
	}
}

func TestServePropertiesLimitRequests(t *testing.T) {
	t.Parallel()
	client, err := kgo.NewClient(kgo.SeedBrokers(serveProperties(t, "delete.topic.enable=false\ntransaction.max.timeout.ms=86400000")))
	require.NoError(t, err)
	defer client.Close()
	ctx, admin := testContext(t), kadm.NewClient(client)
	_, err = admin.CreateTopic(ctx, 1, 1, nil, "t")
	require.NoError(t, err)
	_, err = admin.DeleteTopic(ctx, "t")
	require.ErrorIs(t, err, kerr.TopicDeletionDisabled)
	for timeout, want := range map[int32]error{86400000: nil, 86400001: kerr.InvalidTransactionTimeout} {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = kmsg.StringPtr("id"), timeout
		resp, err := req.RequestWith(ctx, client)
		require.NoError(t, err)
		require.Equal(t, want, kerr.ErrorForCode(resp.ErrorCode))
	}
}

// A cluster node's authentication requirement outlives its flags, until --no-authentication
// withdraws it.
func TestServeNodeRemembersAuthentication(t *testing.T) {
	t.Parallel()
	addrs, dir := addrtest.FreeN(t, 2), t.TempDir()
	for _, tt := range []struct {
		flags []string
		open  bool
	}{{[]string{"--admin", "root", "--admin-password-file", passwordFile(t, "r00t")}, false}, {nil, false}, {[]string{"--no-authentication"}, true}} {
		p := startProcess(t, append([]string{"serve", "--dir", dir, "--node-id", "1", "--listen", addrs[0], "--raft-listen", addrs[1], "--seeds", "1=" + addrs[1]}, tt.flags...)...)
		client, err := kgo.NewClient(kgo.SeedBrokers(addrs[0]))
		require.NoError(t, err)
		_, err = client.SeedBrokers()[0].Request(testContext(t), kmsg.NewPtrMetadataRequest())
		client.Close()
		require.Equal(t, tt.open, err == nil, "%v: %v", tt.flags, err)
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	}
}

func TestServeRejectsTLSAloneOnNetworkAddress(t *testing.T) {
	t.Parallel()
	certFile, keyFile, _, _ := certtest.SelfSignedFiles(t)
	check := []string{"serve", "--check", "--in-memory", "--tls-cert", certFile, "--tls-key", keyFile}
	for _, listen := range []string{"--listen=:9092", "--listener=outside.listen=:9094"} {
		require.Contains(t, failLeat(t, exitUsage, append(check, listen)...), "with TLS alone")
		for _, choice := range []string{"--no-authentication", "--insecure", "--super-user=ada", "--tls-client-ca=" + certFile} {
			mustLeat(t, "", append(check, listen, choice)...)
		}
	}
}

func TestServePropertiesWithoutAdmin(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=SCRAM-SHA-512",
		"listeners=PLAINTEXT://127.0.0.1:0\nauthorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	} {
		stderr := failLeat(t, exitUsage, "serve", "--in-memory", "--config", testenv.File(t, "server.properties", text))
		require.Contains(t, stderr, "--admin")
		require.NotContains(t, stderr, "KafkaAccess")
	}
}

// Kafka starts with a topic property in server.properties, and so does leat.
func TestServeCheckNamesIgnoredProperties(t *testing.T) {
	t.Parallel()
	r := env{}.run(t, "serve", "--check", "--in-memory", "--config", testenv.File(t, "server.properties", "retention.ms=-1\nnum.io.threads=8"))
	require.Zero(t, r.status, r.stderr)
	require.Contains(t, r.stderr, "retention.ms is a topic property and has no effect here; write topic-default=retention.ms=VALUE")
	require.Contains(t, r.stdout, "# ignored: num.io.threads, retention.ms\n")
}
