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

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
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
	cert, key, _, pool := certtest.SelfSignedFiles(t)
	password := passwordFile(t, "r00t")
	yaml := func(listen string) string {
		return testenv.File(t, "leat.yaml", fmt.Sprintf("listener:\n  outside.listen: %s\n  outside.advertise: replaced:1\n  outside.tls-cert: %s\n"+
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
			return []string{"--config", testenv.File(t, "server.properties", `listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0
advertised.listeners=OUTSIDE://outside.invalid:19092
listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL
inter.broker.listener.name=INSIDE
listener.name.outside.plain.sasl.jaas.config=`+settings.CommonSecurity+`plain.PlainLoginModule required user_root="r00t";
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
			require.Equal(t, serve.ReadyListener{Name: "outside", Listen: outside.Listen, Advertise: "outside.invalid:19092"}, outside)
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
		a + "--listener a.max-connections=-1": "(--max-connections) must",
		"--listener a.listen=:3 --node-id 1 --raft-listen 127.0.0.1:2 --seeds 1=127.0.0.1:2": `--listener = "a": must advertise`,
	} {
		r := leatIn(t, testContext(t), "", strings.Fields("serve --check --in-memory "+args)...)
		require.NotZero(t, r.status, args)
		require.Contains(t, r.stderr, want, args)
	}
}

func TestServeCheckLoadsAdditionalListeners(t *testing.T) {
	t.Parallel()
	cert, key, _, _ := certtest.SelfSignedFiles(t)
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
