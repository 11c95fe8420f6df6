package main

import (
	"bytes"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// env is an environment.
type env map[string]string

func (e env) get(name string) string { return e[name] }

// run runs a command in this process.
func (e env) run(t testing.TB, args ...string) result {
	var stdout, stderr bytes.Buffer
	status := newApp(strings.NewReader(""), &stdout, &stderr, e.get).run(testContext(t), args)
	return result{status, stdout.String(), stderr.String()}
}

// Kubernetes defines these variables for each service, and services are often named leat-something.
func TestEnvNamesDoNotCollide(t *testing.T) {
	serveFlags().VisitAll(func(f *pflag.Flag) {
		require.NotRegexp(t, `_PORT(_|$)|_SERVICE_HOST$`, settings.EnvName(f.Name))
		require.NotContains(t, []string{brokersEnv, userEnv, passwordEnv, "LEAT_ADMIN_PASSWORD"}, settings.EnvName(f.Name))
	})
}

func TestNodeIDZeroIsRejected(t *testing.T) {
	require.Contains(t, env{}.run(t, "serve", "--in-memory", "--node-id", "0", "--seeds", "0=127.0.0.1:1").stderr, "node ids start at 1")
}

func TestServeCheck(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	dir := filepath.Join(t.TempDir(), "data")
	file := testenv.File(t, "leat.yaml", "admin: root\nlisteners: SASL_PLAINTEXT://"+taken.Addr().String()+"\nlistener.name.sasl_plaintext.plain.sasl.jaas.config: "+
		settings.CommonSecurity+"plain.PlainLoginModule"+` required user_ada="${ADA}";`+"\nraft-listen: 127.0.0.1:1\n")
	e := env{"LEAT_CONFIG": file, "ADA": "secret1", "LEAT_ADMIN_PASSWORD": "secret2", "LEAT_NODE_ID": "hostname", "HOSTNAME": "leat-1", "LEAT_SEEDS": "2=127.0.0.1:1"}
	r := e.run(t, "serve", "--check", "--dir", dir)
	require.Zero(t, r.status, r.stderr)
	for _, want := range []string{`admin: "root" +# .*leat.yaml`, `dir: ".*data" +# flag`, `node-id: "2" +# LEAT_NODE_ID`, `seeds: \["2=127.0.0.1:1"\] +# LEAT_SEEDS`, "# the configuration is valid"} {
		require.Regexp(t, "(?m)^"+want+"$", r.stdout)
	}
	require.NotContains(t, r.stdout+r.stderr, "secret")
	require.NoDirExists(t, dir)

	require.JSONEq(t, `[{"name":"in-memory","value":"true","source":"flag"}]`, mustLeat(t, "", "serve", "--check", "--in-memory", "--json"))
}

// Each mistake fails the check with the status and message of a real start.
func TestServeCheckRejectsWhatServeRejects(t *testing.T) {
	t.Parallel()
	const node = "--node-id 1 --raft-listen 127.0.0.1:1 --seeds 1=127.0.0.1:1 --listen 127.0.0.1:2 "
	cert, key, _, _ := certtest.SelfSignedFiles(t)
	for _, args := range []string{
		"--listen 0.0.0.0:0", "--listen nowhere", "--metrics :0", "--probes nowhere", "--advertise nowhere", "--max-connections -1", "--memtable-bytes 1",
		"--authorize --certificate-names x", "--tls-cert /nonexistent --tls-key " + key, "--console 127.0.0.1:0 --console-login",
		"--console :0 --tls-cert " + cert + " --tls-key " + key, "--console 127.0.0.1:0 --console-password-file /nonexistent",
		node + "--replication-factor 65", node + "--max-connections -1",
		node + "--advertise other:2 --tls-cert " + cert + " --tls-key " + key + " --raft-tls-ca " + cert,
	} {
		serve := strings.Fields("serve --in-memory --log-level error --listen 127.0.0.1:0 " + args)
		want, got := env{}.run(t, serve...), env{}.run(t, append(serve, "--check")...)
		require.NotZero(t, got.status, args)
		require.Equal(t, want.status, got.status, args)
		require.Empty(t, got.stdout)
		require.Equal(t, strings.Replace(want.stderr, ": leat: ", ": ", 1), strings.Replace(got.stderr, ": leat: ", ": ", 1))
	}
}

func TestServeCheckRejectsAdvertisedWildcard(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"--advertise 0.0.0.0:1", "--listener a.listen=127.0.0.1:1 --listener a.advertise=[::]:1"} {
		got := env{}.run(t, strings.Fields("serve --in-memory --listen 127.0.0.1:0 --check "+args)...)
		require.Equal(t, exitUsage, got.status, args)
		require.Regexp(t, "advertise .* must be an address that clients can reach", got.stderr)
	}
}

func TestServeCheckReportsMistakes(t *testing.T) {
	t.Parallel()
	const outside = "--listener=a.listen=127.0.0.1:1 --listener=a.admin=root "
	yaml := func(text string) string { return "--admin=root --config " + testenv.File(t, "leat.yaml", text) }
	properties := "--config " + testenv.File(t, "server.properties", "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2")
	for _, tt := range []struct {
		args   string
		status int
		want   string
	}{
		{"", exitOK, "ignoring LEAT_ADMIN_PASSWORD"},
		{yaml("admin-password-file: " + passwordFile(t, "p")), exitOK, "ignoring LEAT_ADMIN_PASSWORD because --admin-password-file"},
		{"--admin=root " + outside + "--listener=a.admin-password-file=" + passwordFile(t, "p"), exitOK, "^$"},
		{outside, exitOK, "^$"},
		{outside + "--no-authentication", exitOK, "^$"},
		{outside + "--listener=a.no-authentication=true", exitUsage, "cannot be combined"},
		{outside + "--console=127.0.0.1:0", exitUsage, "--console would be open"},
		{outside + "--console=127.0.0.1:0 --console-password-file " + passwordFile(t, "p"), exitOK, "^$"},
		{properties + " --console=127.0.0.1:0", exitOK, "not served: it requires authentication"},
		{outside + "--metrics=127.0.0.1:1", exitUsage, "--metrics and --listener a.listen both listen on 127.0.0.1:1"},
		{outside + "--probes=:1", exitUsage, "--probes and --listener a.listen both listen on"},
		{outside + "--metrics=localhost:1", exitUsage, "--metrics and --listener a.listen both listen on"},
		{outside + "--metrics=127.0.0.2:1", exitOK, "^$"},
		{"--in-memory=false --dir " + passwordFile(t, "p"), exitUsage, "is not a directory"},
		{"--in-memory=false --dir " + filepath.Join(passwordFile(t, "p"), "data"), exitUsage, "is not a directory"},
		{"--admin=root --metrics=127.0.0.1:0 --probes=127.0.0.1:0", exitOK, "^$"},
		{"--node-id=1 --raft-listen=127.0.0.1:1 --moved-from=old", exitUsage, `--moved-from "old" must have the form`},
		{yaml("super-user: secret${D:?x}"), exitOK, "as text.* line=1 setting=super-user"},
		{yaml("super-user: ${D:-x}$${D}"), exitOK, "^$"},
		{yaml("listener:\n  a:\n    listen: :1"), exitUsage, "such as outside.listen: "},
	} {
		r := env{"LEAT_ADMIN_PASSWORD": "secret"}.run(t, strings.Fields("serve --check --in-memory "+tt.args)...)
		assert.Equal(t, tt.status, r.status, "%s: %s", tt.args, r.stderr)
		assert.Regexp(t, tt.want, r.stderr, tt.args)
		assert.NotContains(t, r.stderr, "secret")
	}
}

func TestServeCheckNamesLiteralCharacters(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		file, text string
		status     int
		stderr     string // a regular expression
	}{
		{"leat.yaml", "dir: ~/data", exitUsage, `--dir "~/data": quotes, ~, variables`},
		{"server.properties", "log.dirs=/data # large, fast", exitUsage, `:1: log.dirs: lists 2 directories`},
		{"leat.yaml", "dir: d\ntopic-default:\n  retention.ms: ‘1’", exitUsage, `‘1’`},
		{"leat.yaml", "dir: d\ncache-bytes: “64MiB”", exitUsage, `“64MiB”`},
		{"leat.yaml", "dir: d\nlog-level: “info”", exitUsage, `“info”`},
		{"leat.yaml", "dir: ./~/leat’s data~", exitOK, `^$`},
		{"leat.yaml", "dir: /mnt/c$/o'neil/50%/c#/rack-a", exitOK, `^$`},
		{"leat.yaml", `{dir: d, super-user: ['CN=a,O="b, c"'], certificate-names: 'RULE:^CN=(.*)$/$1/'}`, exitOK, `^$`},
	} {
		r := env{}.run(t, "serve", "--check", "--config", testenv.File(t, tt.file, tt.text))
		assert.Equal(t, tt.status, r.status, tt.text)
		assert.Regexp(t, tt.stderr, r.stderr, tt.text)
	}
}
