package main

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// advertisedAt returns the broker's address in the metadata at addr, or "" if the client is rejected.
func advertisedAt(t *testing.T, addr string, opts ...kgo.Opt) string {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.RequestRetries(0))...)
	require.NoError(t, err)
	defer client.Close()
	m, err := kmsg.NewPtrMetadataRequest().RequestWith(testContext(t), client.SeedBrokers()[0])
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%s:%d", m.Brokers[0].Host, m.Brokers[0].Port)
}

// The inside listener is open, and the outside one requires TLS and SASL.
func TestServeInsideAndOutside(t *testing.T) {
	t.Parallel()
	cert, key, _, pool := certificateFiles(t)
	password := passwordFile(t, "r00t")
	yaml := func(listen string) string {
		return tempFile(t, "leat.yaml", fmt.Sprintf("listener:\n  outside.listen: %s\n  outside.advertise: replaced:1\n  outside.tls-cert: %s\n"+
			"  outside.tls-key: %s\n  outside.admin: root\n  outside.admin-password-file: %s\n", listen, cert, key, password))
	}
	const override = "--listener=OUTSIDE.advertise=outside.invalid:19092"
	for name, args := range map[string]func() []string{
		"YAML": func() []string { return []string{"--config", yaml("127.0.0.1:0"), override} },
		"cluster": func() []string {
			a := addrtest.FreeN(t, 3)
			return []string{"--config", yaml(a[0]), override, "--node-id=1", "--listen", a[1], "--raft-listen", a[2], "--seeds=1=" + a[2]}
		},
		"properties": func() []string {
			return []string{"--config", tempFile(t, "server.properties", `listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0
advertised.listeners=OUTSIDE://outside.invalid:19092
listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL
inter.broker.listener.name=INSIDE
listener.name.outside.plain.sasl.jaas.config=`+commonSecurity+`plain.PlainLoginModule required user_root="r00t";
listener.name.outside.ssl.keystore.type=PEM
listener.name.outside.ssl.keystore.location=replaced.pem
`), "--listener=outside.tls-cert=" + cert, "--listener=outside.tls-key=" + key}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, r := startServe(t, append(args(), "--in-memory", "--no-authentication")...)
			require.Len(t, r.Listeners, 1)
			outside := r.Listeners[0]
			require.Equal(t, readyListener{"outside", outside.Listen, "outside.invalid:19092"}, outside)
			withTLS := kgo.DialTLSConfig(&tls.Config{RootCAs: pool})
			root := kgo.SASL(plain.Auth{User: "root", Pass: "r00t"}.AsMechanism())
			require.Equal(t, r.Listen, advertisedAt(t, r.Listen))
			require.Equal(t, outside.Advertise, advertisedAt(t, outside.Listen, withTLS, root))
			require.Empty(t, advertisedAt(t, outside.Listen, withTLS))
			require.Empty(t, advertisedAt(t, outside.Listen, root))
			require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
		})
	}
}

func TestListenerDefaultsToMainListener(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certificateFiles(t)
	c, err := configIn(t, "leat.yaml", "listener: [a.listen=:1, b.c.listen=:2, b.c.tls=no, b.c.super-user=x, b.c.max-connections=010]",
		"--advertise=main:1", "--tls-cert", cert, "--tls-key", key, "--super-user=ops", "--max-connections=5")
	require.NoError(t, err)
	require.NoError(t, c.access.load())
	require.NoError(t, c.loadListeners())
	describe := func(l *serveConfig) string {
		return fmt.Sprint(l.listen, " ", l.advertise, " ", l.tls.isSet(), l.access.listenerOption != nil, l.access.superUsers, l.limits.Connections)
	}
	require.Equal(t, "127.0.0.1:9092 main:1 true true [ops] 5", describe(c))
	require.Equal(t, ":1  true true [ops] 5", describe(&c.extra[0].serveConfig))
	require.Equal(t, ":2  false true [x] 10", describe(&c.extra[1].serveConfig))
}

// Properties with a listener's prefix apply to it alone. Flags apply to all.
func TestConfigSeveralListeners(t *testing.T) {
	t.Parallel()
	c, err := configIn(t, "server.properties", `listeners=PLAINTEXT://:3,B://:2,A://:1,C://:4
controller.listener.names=C
listener.security.protocol.map=A:SSL,B:SASL_SSL,PLAINTEXT:PLAINTEXT
security.inter.broker.protocol=PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location=all.pem
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN
listener.name.b.ssl.keystore.location=b.pem
listener.name.b.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.b.max.connections=7
super.users=User:ANONYMOUS;User:ops
`, "--session-lifetime=1h")
	require.NoError(t, err)
	require.Empty(t, c.unused)
	all := []*serveConfig{c}
	for _, k := range c.kafkaListeners {
		l, err := k.resolve(c)
		require.NoError(t, err)
		all = append(all, &l.serveConfig)
	}
	var got []string
	for _, l := range all {
		a := l.access
		got = append(got, fmt.Sprintf("%s %s,%s anonymous=%t sasl=%t%v %v %v %d", l.listen, l.tls.cert, l.tls.clientCA, a.anonymous, a.requireSASL, a.mechanisms,
			a.superUsers, a.session, l.limits.Connections))
	}
	require.Equal(t, []string{
		":3 , anonymous=true sasl=false[PLAIN] [ANONYMOUS ops] 1h0m0s 0",
		":2 b.pem, anonymous=false sasl=true[SCRAM-SHA-512] [ANONYMOUS ops] 1h0m0s 7",
		":1 all.pem,ca.pem anonymous=false sasl=false[PLAIN] [ANONYMOUS ops] 1h0m0s 0",
	}, got)

	for text, want := range map[string]string{
		"listeners=PLAINTEXT://:1,plaintext://:2": "two listeners named PLAINTEXT",
		"listeners=PLAINTEXT://:1,OUT://:2":       "must map OUT",
	} {
		_, err := configIn(t, "server.properties", text)
		require.ErrorContains(t, err, want)
	}
}

func TestServeRejectsInvalidListeners(t *testing.T) {
	t.Parallel()
	const a = "--listener a.listen=127.0.0.1:1 "
	for args, want := range map[string]string{
		"--listener listen=:1":                "must have the form name.setting=value",
		"--listener a.advertise=h:1":          "set --listener a.listen=host:port",
		"--listener a.listen=:1":              "address is not loopback",
		a + "--listener a.dir=x":              "--listener a.dir: unknown setting",
		a + "--listener a.tls=true":           "can only be false",
		a + "--listener a.authorize=perhaps":  "--listener a.authorize: ",
		a + "--listener a.tls-cert=x":         `listener "a": TLS requires both`,
		a + "--listener a.max-connections=-1": "--max-connections must",
		"--listener a.listen=:3 --node-id 1 --raft-listen 127.0.0.1:2 --seeds 1=127.0.0.1:2": `--listener = "a": must advertise`,
	} {
		r := leatIn(t, testContext(t), "", strings.Fields("serve --check --in-memory "+args)...)
		require.NotZero(t, r.status, args)
		require.Contains(t, r.stderr, want, args)
	}
}

// Release b91b3f9 served only the first client listener, and ignored inter.broker.listener.name.
func TestPropertiesOfEarlierReleaseKeepTheirListener(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certificateFiles(t)
	const (
		two        = "listeners=CLIENT://:1,BROKER://:2,C://:3\ncontroller.listener.names=C\ninter.broker.listener.name=BROKER\n"
		protocols  = "listener.security.protocol.map=BROKER:PLAINTEXT,CLIENT:"
		open       = two + protocols + "PLAINTEXT\ninsecure=true\n"
		sasl       = two + protocols + "SASL_PLAINTEXT\ninsecure=true\n"
		node       = "node.id=1\ncontroller.quorum.voters=1@n1:3,2@n2:3\n"
		advertised = "advertised.listeners=BROKER://n1:2,CLIENT://"
		weaker     = "BROKER is not served: it is less protected"
	)
	ssl := two + protocols + "SSL\ntls-cert=" + filepath.ToSlash(cert) + "\ntls-key=" + filepath.ToSlash(key) + "\n"
	for _, tt := range []struct{ text, args, want, note string }{
		{open + node + advertised + "public:1", "", ":1 public:1 broker", "list BROKER first"},
		{open + node + advertised + "localhost:1", "", ":2 n1:2 client", ""},
		{open + node + advertised + "localhost:1", "--advertise=n1:1", ":1 n1:1 broker", "list BROKER first"},
		{open + advertised + "localhost:1", "", ":1 localhost:1 broker", ""},
		{open + node, "--advertise=n1:1", ":1 n1:1", "has no address for it"},
		{open, "--listen=:2", ":2 ", "has its port"},
		{open, "--listen=127.0.0.1:1 --insecure=false", "127.0.0.1:1 ", weaker},
		{strings.Replace(open, "name=BROKER", "name=X", 1), "", ":1  broker", ""},
		{ssl + node + advertised + "public:1", "", ":1 public:1", weaker},
		{sasl + node + advertised + "localhost:1", "", ":1 localhost:1", weaker},
		{sasl, "", ":1 ", weaker},
		{sasl + "authorizer.class.name=" + standardAuthorizers[0], "", ":1 ", weaker},
		{sasl, "--listener=broker.insecure=true", ":1  broker", ""},
	} {
		c, err := configIn(t, "server.properties", tt.text, strings.Fields(tt.args)...)
		require.NoError(t, err, tt)
		require.NoError(t, c.loadListeners(), tt)
		got := c.listen + " " + c.advertise
		for _, l := range c.extra {
			got += " " + l.name
		}
		require.Equal(t, tt.want, got, tt)
		require.Contains(t, strings.Join(c.notes, "\n"), tt.note, tt)
		require.Equal(t, tt.note == "", len(c.notes) == 0, "%v: %v", tt, c.notes)
	}
	r := leatIn(t, testContext(t), "", "serve", "--check", "--in-memory", "--no-authentication", "--config", tempFile(t, "server.properties", ssl))
	require.Zero(t, r.status, r.stderr)
	require.Contains(t, r.stderr, weaker)
}

func TestServeCheckLoadsAdditionalListeners(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certificateFiles(t)
	missing := filepath.Join(t.TempDir(), "missing")
	valid := []string{"serve", "--check", "--in-memory", "--listener=a.listen=127.0.0.1:1", "--listener=a.tls-cert=" + cert, "--listener=a.tls-key=" + key,
		"--listener=a.admin=root", "--listener=a.admin-password-file=" + passwordFile(t, "r00t")}
	require.Contains(t, mustLeat(t, "", valid...), "a.listen=127.0.0.1:1")
	for _, setting := range []string{"tls-cert", "tls-key", "tls-client-ca", "admin-password-file"} {
		r := leatIn(t, testContext(t), "", append(valid, "--listener=a."+setting+"="+missing)...)
		require.NotZero(t, r.status, setting)
		require.Regexp(t, `listener "a": .*missing`, r.stderr)
	}
}
