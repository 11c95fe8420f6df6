package serve

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// Each line is joined to each setting, as by "echo >>" and by a stray backslash.
func TestJoinedPropertiesAreRejected(t *testing.T) {
	t.Parallel()
	for _, role := range []struct {
		names           settings.Names
		lines, settings []string
	}{
		{serverSettingNames(new(Config).FlagSet()),
			[]string{"num.io.threads=8", "metric.reporters=", "log.dirs=/data/leat", `log.dirs=C:\\data`, "broker.rack=a", "super.users=User:a;", "rack: a",
				"ssl.keystore.password=secret", `sasl.jaas.config=a.B required password="secret";`, "topic-default=retention.ms=1", "listener=a.admin=b",
				"bucket=s3://a?region=b", "log.dirs=/home/user_a", "ssl.key.password=secret&a"},
			[]string{"ssl.client.auth=required", "ssl.client.auth = required", "ssl.client.auth: required", "ssl.client.auth:required",
				"listener.name.ssl.ssl.client.auth=required", "log.retention.hours=-1", "listeners=SSL://:1", "admin=root", "tls-client-ca=ca.pem",
				"topic-default=retention.ms=-1", "listener=a.admin=root"}},
		{settings.NewNames(settings.ClientProperties),
			[]string{"acks=1", "client.id=", "bootstrap.servers=b:1", "ssl.key.password=secret", `sasl.jaas.config=a.B required password="secret";`},
			[]string{"security.protocol=SSL", "bootstrap.servers: b:1", "ssl.truststore.location=ca.pem", "sasl.mechanism=PLAIN"}},
	} {
		for _, line := range role.lines {
			for _, joint := range []string{"", " ", "\\\n", " \\\r\n  ", `\n`} {
				for _, setting := range role.settings {
					// The last line overrides the joined one.
					text := "a=b\n" + line + joint + setting + "\n" + line
					_, err := settings.ParseProperties("file", []byte(text), role.names)
					if assert.Error(t, err, text) {
						assert.Regexp(t, "^file:2: .*its value contains another property", err, text)
						assert.NotContains(t, err.Error(), "secret")
					}
				}
			}
		}
	}
}

func TestJoinedYAMLIsRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"rack: aadmin: root",
		"num.io.threads: 8ssl.client.auth: required",
		"num.io.threads: 8ssl.client.auth=required",
		"num.io.threads: 8\n  ssl.client.auth=required",
		"num.io.threads: 8\\\n  ssl.client.auth:required",
		"ssl.truststore.certificates: |\n  text\n  admin: root",
		"super-user:\n  - aadmin=root",
		"listener:\n  a.admin: rootssl.client.auth=required",
		"listener:\n  - a.admin: rootssl.client.auth=required",
		"listener:\n  - a.admin=roota.tls-client-ca=ca.pem",
	} {
		_, err := configIn(t, "leat.yaml", text)
		assert.Regexp(t, `another property \(|YAML needs one "name: value" on each line`, err, text)
	}
}

func TestValuesWithAssignmentsAreAccepted(t *testing.T) {
	t.Parallel()
	for file, lines := range map[string][]string{
		"a.properties": {
			`broker.rack=rack\=a`,
			"listener=outside.admin=root",
			"topic-default=compression.type=zstd",
			"super.users=User:CN=admin,OU=a.example.com,1.2.840.113549.1.9.1=#16",
			"token-keys=https://example.com/keys?bucket=a&api.version=1",
			"zookeeper.connect=admin:2181,metrics:2181",
			"ssl.keystore.password=${file:/etc/secrets:ssl.key.password}",
			"jvm.options=-Xmx1g -Dlog.dir=/tmp",
			"sasl.login.class=\nsasl.login.x=a.B required user_admin=\"dir=a\" \\\n user_num.partitions='b';",
		},
		"a.yaml": {`rack: "rack=a"`, "listener: [outside.admin=root]", "listener:\n  outside.admin: root", "topic-default: [compression.type=zstd]"},
	} {
		for _, line := range lines {
			_, err := configIn(t, file, line)
			assert.NoError(t, err, line)
		}
	}
}
