package main

import (
	"bytes"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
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

// configure returns the serveConfig that results from the environment and flags.
func (e env) configure(t testing.TB, args ...string) (*serveConfig, error) {
	var c serveConfig
	f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.addFlags(f)
	decimalFlags(f)
	require.NoError(t, f.Parse(args))
	return &c, c.configure(f, e.get)
}

func fileWith(t testing.TB, name, text string) string {
	file := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

func TestEnvPrecedence(t *testing.T) {
	t.Parallel()
	file := fileWith(t, "leat.yaml", "dir: file\nrack: file\ncluster-id: file\nlog-level: warn\nsuper-user: [file]\nnum.partitions: 2\nauto-create-topics: true\n")
	c, err := env{
		"LEAT_CONFIG": file, "LEAT_DIR": "env", "LEAT_RACK": "env", "LEAT_LOG_LEVEL": "", "LEAT_DEFAULT_PARTITIONS": "010", "LEAT_AUTO_CREATE_TOPICS": "no",
		"LEAT_SUPER_USER": "CN=ops,O=x; root\nadmin;", "LEAT_SEEDS": "1=a:1,2=b:1", "LEAT_TOPIC_DEFAULT": "retention.ms=1", "LEAT_CHECK": "true",
		"LEAT_PORT": "tcp://10.0.0.1:9092", "LEAT_SERVICE_HOST": "10.0.0.1", "LEAT_USER": "ada", "LEAT_BROKERS": "b:1",
	}.configure(t, "--dir", "flag", "--topic-default", "retention.ms=2")
	require.NoError(t, err)
	require.Equal(t, "flag", c.dir)
	require.Equal(t, serveCluster{rack: "env", clusterID: "file", seeds: []string{"1=a:1", "2=b:1"}}, c.cluster)
	require.Equal(t, "warn", c.logLevel, "an empty variable is unset")
	require.Equal(t, 10, c.defaultPartitions, "also over Kafka's name for the setting")
	require.False(t, c.autoCreateTopics)
	require.False(t, c.check)
	require.Equal(t, []string{"CN=ops,O=x", "root", "admin"}, c.access.superUsers)
	require.Equal(t, []string{"retention.ms=2"}, c.topicDefaults)

	_, err = env{"LEAT_IDLE_TIMEOUT": "soon"}.configure(t)
	require.ErrorContains(t, err, `LEAT_IDLE_TIMEOUT: invalid argument "soon"`)
	_, err = env{}.configure(t, "--config", fileWith(t, "leat.yaml", "check: true\n"))
	require.ErrorContains(t, err, "check: unknown setting")
}

// Kubernetes defines these variables for each service, and services are often named leat-something.
func TestEnvNamesDoNotCollide(t *testing.T) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(serveConfig).addFlags(flags)
	flags.VisitAll(func(f *pflag.Flag) {
		require.NotRegexp(t, `_PORT(_|$)|_SERVICE_HOST$`, envName(f.Name))
		require.NotContains(t, []string{brokersEnv, userEnv, passwordEnv, adminPasswordEnv}, envName(f.Name))
	})
}

func TestEnvMisspelledName(t *testing.T) {
	var out strings.Builder
	warnOfMisspelledEnv([]string{"LEAT_AUTHORISE=secret", "LEAT_DIR=d", "LEAT_PORT=x", "LEAT_METRICS_PORT=x", "LEAT_SERVICE_HOST=x", "LEAT_BROKERS=x",
		"LEAT_USER=x", "LEAT_PASSWORD=x", "LEAT_ADMIN_PASSWORD=x", "DIRS=x"}, slog.New(slog.NewTextHandler(&out, nil)))
	require.Regexp(t, `^[^\n]* variable=LEAT_AUTHORISE did_you_mean=LEAT_AUTHORIZE\n$`, out.String())

	out.Reset()
	warnOfMisspelledEnv([]string{"LEAT_ADMIN_USER=x", "LEAT_LISTENER_OUTSIDE_LISTEN=x", "LEAT_ADMIN_PASSWORD_FILE=x", "LEAT_CONSOLE_SERVICE_HOST=x",
		"LEAT_CONSOLE_SERVICE_PORT_HTTP=x", "LEAT_METRICS_PORT_9308_TCP_ADDR=x"}, slog.New(slog.NewTextHandler(&out, nil)))
	require.Regexp(t, `^.*=LEAT_ADMIN_USER did_you_mean=LEAT_ADMIN\n.*_OUTSIDE_LISTEN did_you_mean=LEAT_LISTENER\n$`, out.String())
}

func TestConfigFileExpandsEnv(t *testing.T) {
	t.Parallel()
	e := env{"A": "a", "NESTED": "${A}\nrack: x", "lower": "no", "BIG": strings.Repeat("x", configFileBytesMax/2+1)}
	for text, want := range map[string]string{
		"${A}/${A}":                  "a/a",
		"${A:-d}${B:-d:1}${B:-}":     "ad:1",
		"${NESTED}":                  "${A}\nrack: x",
		"$${A} $${B}":                "${A} ${B}",
		"RULE:^CN=(.*)$/$1/,DEFAULT": "RULE:^CN=(.*)$/$1/,DEFAULT",
		"pa$$w$A${lower}${1}${A$":    "pa$$w$A${lower}${1}${A$",
	} {
		c, err := e.configure(t, "--config", fileWith(t, "leat.yaml", "dir: "+text+"\ntopic-default:\n  p: "+text+"\n# ${UNSET}\n"))
		require.NoError(t, err, text)
		require.Equal(t, want, c.dir)
		require.Equal(t, []string{"p=" + want}, c.topicDefaults)
	}
	for text, want := range map[string]string{"${A}${B}": "leat.yaml:2: dir: environment variable B is not set", "${BIG}${BIG}": "add more than 1 MiB"} {
		_, err := e.configure(t, "--config", fileWith(t, "leat.yaml", "\ndir: "+text))
		require.ErrorContains(t, err, want)
	}
	c, err := e.configure(t, "--config", fileWith(t, "server.properties", "log.dirs=${A}\n"))
	require.NoError(t, err)
	require.Equal(t, "${A}", c.dir)
}

// Escaping every reference makes any text literal.
func FuzzExpandEnv(f *testing.F) {
	for _, seed := range []string{"${A}", "$${A:-$}", "$$${A}}", "${A:-${B}}", "${"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		escaped := envReference.ReplaceAllStringFunc(text, func(reference string) string { return "$" + reference })
		s := []setting{{values: []string{escaped}}}
		require.NoError(t, expandEnv("f", s, env{}.get))
		require.Equal(t, text, s[0].values[0])
		require.Empty(t, s[0].unset)
	})
}

func TestNodeIDFromHostName(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]uint64{"leat-0": 1, "log-2-10.leat.ns-1.svc": 11, "leat": 0, "7": 0, "leat-": 0, "leat-+1": 0, "web-5d4b9-x7": 0, "leat-99999999999": 0} {
		c, err := env{"HOSTNAME": host, "LEAT_NODE_ID": "hostname"}.configure(t)
		if require.Equal(t, want, c.cluster.nodeID, host); want == 0 {
			require.ErrorContains(t, err, "must end in an ordinal")
		}
	}
	c, err := env{"HOSTNAME": "leat-0"}.configure(t, "--node-id", "hostname", "--node-id", "010")
	require.NoError(t, err)
	require.EqualValues(t, 10, c.cluster.nodeID)
	require.Contains(t, env{}.run(t, "serve", "--in-memory", "--node-id", "0", "--seeds", "0=127.0.0.1:1").stderr, "node ids start at 1")
}

func TestNodeIDSelectsVoterInSharedFile(t *testing.T) {
	t.Parallel()
	const shared = "controller.quorum.voters=1@a:1,2@b:1\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:9092,C://:1\n"
	configure := func(line, variable string, args ...string) *serveConfig {
		c, err := env{"HOSTNAME": "leat-1", "LEAT_NODE_ID": variable, "LEAT_CONFIG": fileWith(t, "server.properties", shared+line)}.configure(t, args...)
		require.NoError(t, err)
		return c
	}
	for i, c := range []*serveConfig{
		configure("", "2"), configure("", "hostname"), configure("", "1", "--node-id=02"),
		configure("node.id=1", "2"), configure("broker.id=1", "", "--node-id=hostname"), configure("node.id=hostname", ""), configure("node-id=2", ""),
	} {
		c.cluster.nodeIDFromHost = false
		assert.Equal(t, serveCluster{nodeID: 2, raftListen: ":1", raftAdvertise: "b:1", seeds: []string{"1=a:1", "2=b:1"}}, c.cluster, "case %d", i)
	}
	require.Empty(t, configure("node.id=1", "3").cluster.raftAdvertise, "not a voter")
	require.Empty(t, configure("", "2", "--raft-listen=x:1", "--seeds=2=x:1").cluster.raftAdvertise, "as in earlier releases")
	require.Contains(t, strings.Join(configure("", "").notes, "\n"), "controller.quorum.voters is ignored")
}

func TestServeCheck(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	dir := filepath.Join(t.TempDir(), "data")
	file := fileWith(t, "leat.yaml", "admin: root\nlisteners: SASL_PLAINTEXT://"+taken.Addr().String()+"\nlistener.name.sasl_plaintext.plain.sasl.jaas.config: "+
		loginModules["plain"]+` required user_ada="${ADA}";`+"\nraft-listen: 127.0.0.1:1\n")
	e := env{"LEAT_CONFIG": file, "ADA": "secret1", adminPasswordEnv: "secret2", "LEAT_NODE_ID": "hostname", "HOSTNAME": "leat-1", "LEAT_SEEDS": "2=127.0.0.1:1"}
	r := e.run(t, "serve", "--check", "--dir", dir)
	require.Zero(t, r.status, r.stderr)
	for _, want := range []string{`admin: "root" +# .*leat.yaml`, `dir: ".*data" +# flag`, `node-id: "2" +# LEAT_NODE_ID`, `seeds: \["2=127.0.0.1:1"\] +# LEAT_SEEDS`, "# the configuration is valid"} {
		require.Regexp(t, "(?m)^"+want+"$", r.stdout)
	}
	require.NotContains(t, r.stdout+r.stderr, "secret")
	require.NoDirExists(t, dir)

	require.JSONEq(t, `[{"name":"in-memory","value":"true","source":"flag"}]`, mustLeat(t, "", "serve", "--check", "--in-memory", "--json"))
	c, err := env{}.configure(t, "--token-keys", "https://ada:secret@example.org/keys?token=secret")
	require.NoError(t, err)
	require.Equal(t, "https://REDACTED@example.org/keys?REDACTED", c.given[0].Value)
}

// Each mistake fails the check with the status and message of a real start.
func TestServeCheckRejectsWhatServeRejects(t *testing.T) {
	t.Parallel()
	const node = "--node-id 1 --raft-listen 127.0.0.1:1 --seeds 1=127.0.0.1:1 --listen 127.0.0.1:2 "
	cert, key, _, _ := certificateFiles(t)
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

func TestListenerSettingsMergeAcrossSources(t *testing.T) {
	t.Parallel()
	file := fileWith(t, "leat.yaml", "listener: [a.listen=file:1, a.advertise=file:1, a.super-user=file, a.max-connections=7]")
	e := env{"LEAT_LISTENER": "a.listen=env:1;a.advertise=env:1;a.require-sasl=true;a.super-user=env"}
	c, err := e.configure(t, "--config", file, "--listener", "A.advertise=flag:1")
	require.NoError(t, err)
	require.NoError(t, c.loadListeners())
	l := c.extra[0]
	require.Equal(t, []any{"flag:1", "env:1", true, []string{"env"}, 7},
		[]any{l.advertise, l.listen, l.access.requireSASL, l.access.superUsers, l.limits.Connections})
	require.Equal(t, "flag, LEAT_LISTENER, "+file, c.given[1].Source)
}

func TestUnsetVariableFailsOnlyIfApplied(t *testing.T) {
	t.Parallel()
	for text, override := range map[string]string{
		"dir: ${X}":                 "--dir=d",
		"log.dirs: ${X}":            "--dir=d",
		"num.partitions: ${X}":      "--default-partitions=2",
		"log.retention.hours: ${X}": "--topic-default=retention.ms=1",
		"node.id: ${X}\ncontroller.quorum.voters: 1@a:1,2@b:1":                "--node-id=1",
		"listener:\n  a.listen: :1\n  a.advertise: ${X}:1":                    "--listener=a.advertise=h:1",
		"listeners: PLAINTEXT://:1\nadvertised.listeners: PLAINTEXT://${X}:1": "--advertise=h:1",
	} {
		file := fileWith(t, "leat.yaml", text)
		_, err := env{}.configure(t, "--config", file)
		require.ErrorContains(t, err, "variable X is not set", text)
		_, err = env{}.configure(t, "--config", file, override)
		require.NoError(t, err, text)
	}
	_, err := env{"LEAT_DIR": "d"}.configure(t, "--config", fileWith(t, "leat.yaml", "dir: ${X}\nzookeeper.connect: ${X}\nbroker.rack: ${X}"))
	require.NoError(t, err)

	const ssl = "listeners: SSL://:1\ntls-cert: c\ntls-key: k\n"
	for _, text := range []string{
		ssl + "ssl.client.auth: ${X}", ssl + "ssl.key.password: ${X}", "authorizer.class.name: ${X}", "super.users: ${X}", "listeners: ${X}",
		"listener:\n  a.advertise: ${Y}\n  a.admin: ${X}",
		"listeners: SASL_PLAINTEXT://:1\nlistener.name.sasl_plaintext.plain.sasl.jaas.config: " + loginModules["plain"] + ` required user_a="${X}";`,
	} {
		_, err := env{}.configure(t, "--config", fileWith(t, "leat.yaml", text), "--listen=:2", "--listener=a.advertise=h:1", "--node-id=1")
		require.ErrorContains(t, err, "variable X is not set", text)
	}
}

func TestServeCheckReportsMistakes(t *testing.T) {
	t.Parallel()
	const outside = "--listener=a.listen=127.0.0.1:1 --listener=a.admin=root "
	yaml := func(text string) string { return "--admin=root --config " + fileWith(t, "leat.yaml", text) }
	properties := "--config " + fileWith(t, "server.properties", "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2")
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
		r := env{adminPasswordEnv: "secret"}.run(t, strings.Fields("serve --check --in-memory "+tt.args)...)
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
		r := env{}.run(t, "serve", "--check", "--config", fileWith(t, tt.file, tt.text))
		assert.Equal(t, tt.status, r.status, tt.text)
		assert.Regexp(t, tt.stderr, r.stderr, tt.text)
	}
}
