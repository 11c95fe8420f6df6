package serve

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/testenv"
)

// configIn returns the Config that results from a config file and flags.
func configIn(t testing.TB, name, text string, args ...string) (*Config, error) {
	t.Helper()
	var c Config
	f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.addFlags(f)
	settings.DecimalFlags(f)
	require.NoError(t, f.Parse(args))
	c.file = filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(c.file, []byte(text), 0o600))
	return &c, c.applyFile(f, func(string) string { return "" })
}

const sampleServerProperties = `# The id of the broker.
broker.id=1
listeners=PLAINTEXT://localhost:9092
log.dirs=/tmp/kafka-logs
num.partitions=3
num.network.threads=3
log.retention.hours=168
offsets.topic.replication.factor=1
zookeeper.connect=localhost:2181
group.initial.rebalance.delay.ms=0
`

// TestConfigFileKafkaProperties reads Kafka server.properties files.
func TestConfigFileKafkaProperties(t *testing.T) {
	t.Parallel()
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(sampleServerProperties)
	require.NoError(t, err)
	for name, text := range map[string]string{
		"as it is":           sampleServerProperties,
		"CRLF":               strings.ReplaceAll(sampleServerProperties, "\n", "\r\n"),
		"byte-order mark":    "\ufeff" + sampleServerProperties,
		"UTF-16":             utf16,
		"Latin-1 in comment": "# f\xfcr uns\n" + sampleServerProperties,
		"blanks":             strings.ReplaceAll(sampleServerProperties, "=", " = "),
		"colons":             strings.ReplaceAll(sampleServerProperties, "=", ": "),
		"set twice":          "num.partitions=9\n" + sampleServerProperties, // the last setting wins
		"continued":          strings.ReplaceAll(sampleServerProperties, "localhost:9092", "\\\n   localhost:9092"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, err := configIn(t, "server.properties", text)
			require.NoError(t, err)
			require.Equal(t, "localhost:9092", c.listen)
			require.Equal(t, "/tmp/kafka-logs", c.dir)
			require.Equal(t, 3, c.defaultPartitions)
			require.Equal(t, []string{"retention.ms=604800000"}, c.topicDefaults)
			require.Zero(t, c.cluster, "a single broker is standalone")
			require.Equal(t, []string{"num.network.threads", "offsets.topic.replication.factor", "zookeeper.connect"}, c.unused)
		})
	}

	c, err := configIn(t, "kraft.conf", `process.roles=broker,controller
node.id=2
controller.quorum.voters=1@h1:9093,2@h2:9093,3@h3:9093
listeners=CONTROLLER://:9093,PUBLIC://:9092
advertised.listeners=PUBLIC://h2:19092,OTHER://h2:9094
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PUBLIC:SSL,OTHER:PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location=/etc/kafka/node.pem
ssl.truststore.type=PEM
ssl.truststore.location=/etc/kafka/ca.pem
ssl.client.auth=required
broker.rack=b
default.replication.factor=3
log.dirs=/var/lib/kafka
log.retention.hours=1
log.retention.ms=1000
log.retention.minutes=1
log.retention.bytes=-1
log.roll.hours=1
message.max.bytes=2097152
queued.max.request.bytes=-1
log.cleaner.io.max.bytes.per.second=1.7976931348623157E308
log.segment.delete.delay.ms=60000
connections.max.idle.ms=60000
`, "--dir", "/data")
	require.NoError(t, err)
	require.Equal(t, "/data", c.dir, "the flag wins")
	require.Equal(t, ":9092", c.listen)
	require.Equal(t, "h2:19092", c.advertise)
	require.Equal(t, TLS{Cert: "/etc/kafka/node.pem", Key: "/etc/kafka/node.pem", clientCA: "/etc/kafka/ca.pem"}, c.tls)
	require.Equal(t, clusterFlags{nodeID: 2, raftListen: ":9093", raftAdvertise: "h2:9093", rack: "b", replicationFactor: 3,
		seeds: []string{"1=h1:9093", "2=h2:9093", "3=h3:9093"}}, c.cluster)
	require.Equal(t, []string{"max.message.bytes=2097152", "retention.bytes=-1", "retention.ms=1000", "segment.ms=3600000"}, c.topicDefaults)
	require.Equal(t, time.Minute, c.limits.IdleTimeout)
	require.Equal(t, []string{"log.cleaner.io.max.bytes.per.second", "log.segment.delete.delay.ms", "queued.max.request.bytes"}, c.unused)
}

// TestConfigFileAccess reads Kafka's authentication and authorization properties.
func TestConfigFileAccess(t *testing.T) {
	t.Parallel()
	c, err := configIn(t, "server.properties", `listeners=SASL_PLAINTEXT://127.0.0.1:9092
sasl.enabled.mechanisms=SCRAM-SHA-512
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:CN=ops,O=Example
allow.everyone.if.no.acl.found=true
connections.max.reauth.ms=60000
`)
	require.NoError(t, err)
	require.Equal(t, accessConfig{authorize: true, superUsers: []string{"admin", "CN=ops,O=Example"}, withoutRule: true, session: time.Minute,
		mechanisms: []string{"SCRAM-SHA-512"}, requireSASL: true}, c.access)
	require.Empty(t, c.unused)

	c, err = configIn(t, "server.properties", "listeners=SASL_PLAINTEXT://127.0.0.1:9092\n")
	require.NoError(t, err)
	require.Equal(t, accessConfig{withoutRule: true, requireSASL: true}, c.access, "without an authorizer, authenticated users have full access")
}

// TestConfigFileYAML reads the same settings in several YAML styles.
func TestConfigFileYAML(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"our names":          "default-partitions: 10\nauto-create-topics: false\ntopic-default: [retention.ms=1000, compression.type=zstd]\n",
		"Kafka's names":      "num.partitions: 10\nauto.create.topics.enable: false\nlog.retention.ms: 1000\ncompression.type: zstd\n",
		"a map":              "default-partitions: 10\nauto-create-topics: false\ntopic-default:\n  retention.ms: 1000\n  compression.type: zstd\n",
		"a list of maps":     "default-partitions: 10\nauto-create-topics: false\ntopic-default:\n  - retention.ms: 1000\n  - compression.type: zstd\n",
		"no":                 "default-partitions: 10\nauto-create-topics: no\ntopic-default: [retention.ms=1000, compression.type=zstd]\n",
		"quotes":             "default-partitions: \"10\"\nauto-create-topics: 'off'\ntopic-default: [\"retention.ms=1000\", compression.type=zstd]\n",
		"a zero in front":    "default-partitions: 010\nauto-create-topics: false\ntopic-default: [retention.ms=1000, compression.type=zstd]\n",
		"a byte-order mark":  "\ufeffdefault-partitions: 10\nauto-create-topics: false\ntopic-default: [retention.ms=1000, compression.type=zstd]\n",
		"ours beside theirs": "default-partitions: 10\nauto-create-topics: false\ntopic-default: [compression.type=zstd]\nlog.retention.ms: 1000\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, err := configIn(t, "leat.yaml", text)
			require.NoError(t, err)
			require.Equal(t, 10, c.defaultPartitions)
			require.False(t, c.autoCreateTopics)
			require.ElementsMatch(t, []string{"retention.ms=1000", "compression.type=zstd"}, c.topicDefaults)
			require.Empty(t, c.unused)
		})
	}
}

// TestConfigFileErrors checks that errors include the file, the line and a suggested name.
func TestConfigFileErrors(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, text, want string }{
		{"a.yaml", "dir: a\n\ndefault_partitions: 3\n", ":3: default_partitions: unknown setting; did you mean default-partitions?"},
		{"a.yaml", "dir: a\nnum.partition: 3\n", ":2: num.partition: unknown setting; did you mean num.partitions?"},
		{"a.properties", "log.retention.days=365\n", ":1: log.retention.days: unknown setting; set log.retention.hours"},
		{"a.properties", "num.partition=3\n", ":1: num.partition: unknown setting; did you mean num.partitions?"},
		{"a.yaml", "dir: a\nnum.partitions: 3\ndefault-partitions: 3\n", ":3: default-partitions: default-partitions is already set on line 2"},
		{"a.yaml", "dir: a\ncache-bytes: \"6\"4MiB\nlisten: b\n", ": invalid YAML: "},
		{"a.yaml", "dir: a\ntopic-default: [a=b\n", ": invalid YAML: "},
		{"a.yaml", "dir:data\n", ":1: YAML needs one"},
		{"leat.conf", "# a\ndir:data\nlisten:localhost:1\n", ":2: YAML needs one"},
		{"a.yaml", "dir:data\nlisten: b\n", ": invalid YAML: line "},
		{"a.yaml", "listen: b\ndir:data\n", ": invalid YAML: line "},
		{"a.yaml", "listen: b\ndir:data\nrack: a\n", ": invalid YAML: line "},
		{"a.yaml", "{log.retention.ms:1}", ":1: log.retention.ms:1: unknown setting"},
		{"a.yaml", "dir=data\n", ":1: YAML needs one"},
		{"a.yaml", "listen: b\ndir = data\n", ": invalid YAML: line "},
		{"a.json", `[{"dir": "data"}]`, `:1: must be lines of the form "name: value" or one JSON object, not a YAML list or JSON array`},
		{"a.yaml", "dir: a\n# f\xfcr uns\n", ":2: is not UTF-8"},
		{"a.yaml", "default-partitions: 0x1g\n", ":1: default-partitions: "},
		{"a.yaml", "default-partitions: {a: b}\n", ":1: default-partitions: must be a value (int)"},
		{"a.properties", "a=b\\u00g0\n", `:1: "\\u00g0" must have four hexadecimal digits`},
		{"a.properties", "log.dirs=/a,/b\n", ":1: log.dirs: lists 2 directories"},
		{"a.properties", "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=GSSAPI\n", ":2: sasl.enabled.mechanisms: GSSAPI is not available"},
		{"a.properties", "listeners=localhost:9092\n", ":1: listeners: \"localhost:9092\" must have the form PLAINTEXT://host:port"},
		{"a.properties", "listeners=SSL://:9092\nssl.keystore.location=/k.jks\n", ":2: ssl.keystore.location: Java keystores are not supported"},
		{"a.properties", "authorizer.class.name=x\n", ":1: authorizer.class.name: only Kafka's StandardAuthorizer is supported"},
		{"a.properties", "process.roles=controller\n", ":1: process.roles: must include broker"},
		{"a.properties", "log.retention.hours=soon\n", ":1: log.retention.hours: \"soon\" must be an integer"},
	} {
		c, err := configIn(t, tt.name, tt.text)
		require.Error(t, err, tt.text)
		require.Contains(t, err.Error(), c.file+tt.want)
	}
}

func TestYAMLErrorNamesOnlyItsCause(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"dir: a\ntopic-default:\n\tretention.ms: 1\n":                 ":3: invalid YAML: a tab is",
		"# a\tb\r\ntopic-default:\r\n  a: 1\r\n\tretention.ms: 1\r\n": ":4: invalid YAML: a tab is",
		"topic-default:\n\u00a0\u00a0retention.ms: 1\n":               ":2: invalid YAML: the invisible character U+00A0 is",
		"rack: a\ndir:\u00a0data\nlisten: b\n":                        ":2: invalid YAML: the invisible character U+00A0 is",
		"dir:\u3000data\n":                                            ":1: invalid YAML: the invisible character U+3000 is",
		"dir: a\n\u200bssl.client.auth: required\n":                   ":2: invalid YAML: the invisible character U+200B is",
		"dir: a\n\x1a": ":2: invalid YAML: the invisible character U+001A is",
		"dir: a # b\tc\nrack: \"a\u00a0b\"\ntopic-default: [a=b\n": "did not find expected ',' or ']'",
	} {
		_, err := configIn(t, "leat.yaml", text)
		require.ErrorContains(t, err, want, "%q", text)
		require.NotContains(t, err.Error(), "YAML needs", "%q", text)
	}
	_, err := configIn(t, "leat.yaml", "dir:\ta # b\tc\nrack: a\u00a0b\n")
	require.NoError(t, err)
	_, err = configIn(t, "leat.yaml", "listen: b # a\tc\ndir:data\n")
	require.ErrorContains(t, err, "a space after the colon")

	for text, cause := range map[string]string{"listen: a: b\n": "quote", "dir:data\n": "a space", "rack: a\ndir=data\n": "*.properties"} {
		_, err := configIn(t, "leat.yaml", text)
		for _, advice := range []string{"quote", "a space", "*.properties"} {
			require.Equal(t, advice == cause, strings.Contains(err.Error(), advice), "%q: %v", text, err)
		}
	}
}

// Worst-case files of the maximum size are parsed in linear time and get short errors.
func TestConfigFileLarge(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	fill := func(head, format string) string {
		var text strings.Builder
		text.WriteString(head)
		for i := int64(0); text.Len() < settings.FileBytesMax-100; i++ {
			text.WriteString(strings.ReplaceAll(format, "#", strconv.FormatInt(i, 36)))
		}
		return text.String()
	}
	for name, text := range map[string]string{
		"names.yaml":           fill("", "k#: 1\n"),
		"names.properties":     fill("", "k.#\n"),
		"continued.properties": fill("", "k\\\n"),
		"comment.properties":   fill("x\n#", "a comment on dir=a "),
		"name.properties":      fill("", "k"),
		"value.properties":     fill("num.partitions=", "x"),
		"listeners.properties": fill("listeners=", "A#://:1,"),
		"deep.yaml":            fill("dir: ", "["),
		"aliases.yaml":         fill("a: &a ["+strings.Repeat("x,", 100_000)+"]\n", "k#: *a\n"),
		"syntax.yaml":          "a: 'b\n" + strings.Repeat(strings.Repeat("x ", 500)+"\n", 990),
	} {
		done := make(chan error, 1)
		go func() {
			_, err := configIn(t, name, text)
			done <- err
		}()
		select {
		case err := <-done:
			require.Error(t, err, name)
			require.Less(t, len(err.Error()), 2000, name)
		case <-time.After(30 * time.Second): // quadratic work takes minutes
			t.Fatalf("%s is still being read", name)
		}
	}
}
