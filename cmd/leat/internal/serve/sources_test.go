package serve

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/testenv"
)

// configure returns the Config that results from the environment and flags.
// environment has the variables of a test.
type environment map[string]string

func (e environment) get(name string) string { return e[name] }

// check runs "leat serve --check", which must succeed.
func (e environment) check(t testing.TB, args ...string) (stdout, stderr string) {
	c, err := e.configure(t, append(args, "--check")...)
	require.NoError(t, err)
	var out, log strings.Builder
	require.NoError(t, c.Run(t.Context(), &cli.Process{Stdout: &out, Stderr: &log, Getenv: e.get}))
	return out.String(), log.String()
}

func (e environment) configure(t testing.TB, args ...string) (*Config, error) {
	var c Config
	f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.addFlags(f)
	settings.DecimalFlags(f)
	require.NoError(t, f.Parse(args))
	return &c, c.Configure(f, e.get)
}

func TestNodeIDFromHostName(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]uint64{"leat-0": 1, "log-2-10.leat.ns-1.svc": 11, "leat": 0, "7": 0, "leat-": 0, "leat-+1": 0, "web-5d4b9-x7": 0, "leat-99999999999": 0} {
		c, err := environment{"HOSTNAME": host, "LEAT_NODE_ID": "hostname"}.configure(t)
		if require.Equal(t, want, c.cluster.nodeID, host); want == 0 {
			require.ErrorContains(t, err, "must end in an ordinal")
		}
	}
	c, err := environment{"HOSTNAME": "leat-0"}.configure(t, "--node-id", "hostname", "--node-id", "010")
	require.NoError(t, err)
	require.EqualValues(t, 10, c.cluster.nodeID)
}

func TestEnvPrecedence(t *testing.T) {
	t.Parallel()
	file := testenv.File(t, "leat.yaml", "dir: file\nrack: file\ncluster-id: file\nlog-level: warn\nsuper-user: [file]\nnum.partitions: 2\nauto-create-topics: true\n")
	c, err := environment{
		"LEAT_CONFIG": file, "LEAT_DIR": "env", "LEAT_RACK": "env", "LEAT_LOG_LEVEL": "", "LEAT_DEFAULT_PARTITIONS": "010", "LEAT_AUTO_CREATE_TOPICS": "no",
		"LEAT_SUPER_USER": "CN=ops,O=x; root\nadmin;", "LEAT_SEEDS": "1=a:1,2=b:1", "LEAT_TOPIC_DEFAULT": "retention.ms=1", "LEAT_CHECK": "true",
		"LEAT_PORT": "tcp://10.0.0.1:9092", "LEAT_SERVICE_HOST": "10.0.0.1", "LEAT_USER": "ada", "LEAT_BROKERS": "b:1",
	}.configure(t, "--dir", "flag", "--topic-default", "retention.ms=2")
	require.NoError(t, err)
	require.Equal(t, "flag", c.dir)
	require.Equal(t, clusterFlags{rack: "env", clusterID: "file", seeds: []string{"1=a:1", "2=b:1"}}, c.cluster)
	require.Equal(t, "warn", c.logLevel, "an empty variable is unset")
	require.Equal(t, 10, c.defaultPartitions, "also over Kafka's name for the setting")
	require.False(t, c.autoCreateTopics)
	require.False(t, c.check)
	require.Equal(t, []string{"CN=ops,O=x", "root", "admin"}, c.access.superUsers)
	require.Equal(t, []string{"retention.ms=2"}, c.topicDefaults)

	_, err = environment{"LEAT_IDLE_TIMEOUT": "soon"}.configure(t)
	require.ErrorContains(t, err, `LEAT_IDLE_TIMEOUT: invalid argument "soon"`)
	_, err = environment{}.configure(t, "--config", testenv.File(t, "leat.yaml", "check: true\n"))
	require.ErrorContains(t, err, "check: unknown setting")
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
	e := environment{"A": "a", "NESTED": "${A}\nrack: x", "lower": "no", "BIG": strings.Repeat("x", settings.FileBytesMax/2+1)}
	for text, want := range map[string]string{
		"${A}/${A}":                  "a/a",
		"${A:-d}${B:-d:1}${B:-}":     "ad:1",
		"${NESTED}":                  "${A}\nrack: x",
		"$${A} $${B}":                "${A} ${B}",
		"RULE:^CN=(.*)$/$1/,DEFAULT": "RULE:^CN=(.*)$/$1/,DEFAULT",
		"pa$$w$A${lower}${1}${A$":    "pa$$w$A${lower}${1}${A$",
	} {
		c, err := e.configure(t, "--config", testenv.File(t, "leat.yaml", "dir: "+text+"\ntopic-default:\n  p: "+text+"\n# ${UNSET}\n"))
		require.NoError(t, err, text)
		require.Equal(t, want, c.dir)
		require.Equal(t, []string{"p=" + want}, c.topicDefaults)
	}
	for text, want := range map[string]string{"${A}${B}": "leat.yaml:2: dir: environment variable B is not set", "${BIG}${BIG}": "add more than 1 MiB"} {
		_, err := e.configure(t, "--config", testenv.File(t, "leat.yaml", "\ndir: "+text))
		require.ErrorContains(t, err, want)
	}
	c, err := e.configure(t, "--config", testenv.File(t, "server.properties", "log.dirs=${A}\n"))
	require.NoError(t, err)
	require.Equal(t, "${A}", c.dir)
}

// Escaping every reference makes any text literal.
func FuzzExpandEnv(f *testing.F) {
	for _, seed := range []string{"${A}", "$${A:-$}", "$$${A}}", "${A:-${B}}", "${"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		escaped := settings.EnvReference.ReplaceAllStringFunc(text, func(reference string) string { return "$" + reference })
		s := []settings.Setting{{Values: []string{escaped}}}
		require.NoError(t, settings.ExpandEnv("f", s, environment{}.get))
		require.Equal(t, text, s[0].Values[0])
		require.Empty(t, s[0].Unset)
	})
}

func TestNodeIDSelectsVoterInSharedFile(t *testing.T) {
	t.Parallel()
	const shared = "controller.quorum.voters=1@a:1,2@b:1\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:9092,C://:1\n"
	configure := func(line, variable string, args ...string) *Config {
		c, err := environment{"HOSTNAME": "leat-1", "LEAT_NODE_ID": variable, "LEAT_CONFIG": testenv.File(t, "server.properties", shared+line)}.configure(t, args...)
		require.NoError(t, err)
		return c
	}
	for i, c := range []*Config{
		configure("", "2"), configure("", "hostname"), configure("", "1", "--node-id=02"),
		configure("node.id=1", "2"), configure("broker.id=1", "", "--node-id=hostname"), configure("node.id=hostname", ""), configure("node-id=2", ""),
	} {
		c.cluster.nodeIDFromHost = false
		assert.Equal(t, clusterFlags{nodeID: 2, raftListen: ":1", raftAdvertise: "b:1", seeds: []string{"1=a:1", "2=b:1"}}, c.cluster, "case %d", i)
	}
	require.Empty(t, configure("node.id=1", "3").cluster.raftAdvertise, "not a voter")
	require.Empty(t, configure("", "2", "--raft-listen=x:1", "--seeds=2=x:1").cluster.raftAdvertise, "as in earlier releases")
	require.Contains(t, strings.Join(configure("", "").notes, "\n"), "controller.quorum.voters is ignored")
}

func TestGivenSettingsHaveNoSecrets(t *testing.T) {
	c, err := environment{}.configure(t, "--token-keys", "https://ada:secret@example.org/keys?token=secret")
	require.NoError(t, err)
	require.Equal(t, "https://REDACTED@example.org/keys?REDACTED", c.given[0].Value)
}

func TestListenerSettingsMergeAcrossSources(t *testing.T) {
	t.Parallel()
	file := testenv.File(t, "leat.yaml", "listener: [a.listen=file:1, a.advertise=file:1, a.super-user=file, a.max-connections=7]")
	e := environment{"LEAT_LISTENER": "a.listen=env:1;a.advertise=env:1;a.require-sasl=true;a.super-user=env"}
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
		file := testenv.File(t, "leat.yaml", text)
		_, err := environment{}.configure(t, "--config", file)
		require.ErrorContains(t, err, "variable X is not set", text)
		_, err = environment{}.configure(t, "--config", file, override)
		require.NoError(t, err, text)
	}
	_, err := environment{"LEAT_DIR": "d"}.configure(t, "--config", testenv.File(t, "leat.yaml", "dir: ${X}\nzookeeper.connect: ${X}\nbroker.rack: ${X}"))
	require.NoError(t, err)

	const ssl = "listeners: SSL://:1\ntls-cert: c\ntls-key: k\n"
	for _, text := range []string{
		ssl + "ssl.client.auth: ${X}", ssl + "ssl.key.password: ${X}", "authorizer.class.name: ${X}", "super.users: ${X}", "listeners: ${X}",
		"listener:\n  a.advertise: ${Y}\n  a.admin: ${X}",
		"listeners: SASL_PLAINTEXT://:1\nlistener.name.sasl_plaintext.plain.sasl.jaas.config: " + settings.CommonSecurity + "plain.PlainLoginModule" + ` required user_a="${X}";`,
	} {
		_, err := environment{}.configure(t, "--config", testenv.File(t, "leat.yaml", text), "--listen=:2", "--listener=a.advertise=h:1", "--node-id=1")
		require.ErrorContains(t, err, "variable X is not set", text)
	}
}
