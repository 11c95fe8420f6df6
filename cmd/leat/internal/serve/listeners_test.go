package serve

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestResetAdminPasswordPerListener(t *testing.T) {
	t.Parallel()
	file := testenv.File(t, "password.txt", "new")
	const main = "--admin=root --reset-admin-password "
	for args, want := range map[string]bool{
		main:                            true,
		main + "--listener=a.admin=ops": false,
		main + "--listener=a.admin-password-file=" + file:                      false,
		main + "--listener=a.reset-admin-password=true --listener=a.admin=ops": true,
		"--listener=a.admin=root --listener=a.reset-admin-password=true":       true,
	} {
		for name, text := range map[string]string{"leat.yaml": "listener: [a.listen=127.0.0.1:2]",
			"server.properties": "listeners=PLAINTEXT://127.0.0.1:1,A://127.0.0.1:2\nlistener.security.protocol.map=A:PLAINTEXT"} {
			c, err := configIn(t, name, text, strings.Fields(args)...)
			require.NoError(t, err)
			c.access.adminPassword = "r00t"
			require.NoError(t, c.access.load())
			require.NoError(t, c.loadListeners())
			require.Equal(t, want, c.extra[0].access.resetAdmin, "%s %s", name, args)
		}
	}
}

func TestListenerDefaultsToMainListener(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certtest.SelfSignedFiles(t)
	c, err := configIn(t, "leat.yaml", "listener: [a.listen=:1, b.c.listen=:2, b.c.tls=no, b.c.super-user=x, b.c.max-connections=010]",
		"--advertise=main:1", "--tls-cert", cert, "--tls-key", key, "--super-user=ops", "--max-connections=5")
	require.NoError(t, err)
	require.NoError(t, c.access.load())
	require.NoError(t, c.loadListeners())
	describe := func(l *Config) string {
		return fmt.Sprint(l.listen, " ", l.advertise, " ", l.tls.isSet(), l.access.listenerOption != nil, l.access.superUsers, l.limits.Connections)
	}
	require.Equal(t, "127.0.0.1:9092 main:1 true true [ops] 5", describe(c))
	require.Equal(t, ":1  true true [ops] 5", describe(&c.extra[0].Config))
	require.Equal(t, ":2  false true [x] 10", describe(&c.extra[1].Config))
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
	all := []*Config{c}
	for _, k := range c.kafkaListeners {
		l, err := k.resolve(c)
		require.NoError(t, err)
		all = append(all, &l.Config)
	}
	var got []string
	for _, l := range all {
		a := l.access
		got = append(got, fmt.Sprintf("%s %s,%s anonymous=%t sasl=%t%v %v %v %d", l.listen, l.tls.Cert, l.tls.clientCA, a.anonymous, a.requireSASL, a.mechanisms,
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

// Release b91b3f9 served only the first client listener, and ignored inter.broker.listener.name.
func TestPropertiesOfEarlierReleaseKeepTheirListener(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certtest.SelfSignedFiles(t)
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
	_, stderr := environment{}.check(t, "--in-memory", "--no-authentication", "--config", testenv.File(t, "server.properties", ssl))
	require.Contains(t, stderr, weaker)
}
