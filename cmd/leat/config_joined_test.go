package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each line is joined to each setting, as by "echo >>" and by a stray backslash.
func TestJoinedPropertiesAreRejected(t *testing.T) {
	t.Parallel()
	for _, role := range []struct {
		names           settingNames
		lines, settings []string
	}{
		{serverSettingNames(new(serveConfig).flags()),
			[]string{"num.io.threads=8", "metric.reporters=", "log.dirs=/data/leat", `log.dirs=C:\\data`, "broker.rack=a", "super.users=User:a;", "rack: a",
				"ssl.keystore.password=secret", `sasl.jaas.config=a.B required password="secret";`, "topic-default=retention.ms=1", "listener=a.admin=b",
				"bucket=s3://a?region=b", "log.dirs=/home/user_a", "ssl.key.password=secret&a"},
			[]string{"ssl.client.auth=required", "ssl.client.auth = required", "ssl.client.auth: required", "ssl.client.auth:required",
				"listener.name.ssl.ssl.client.auth=required", "log.retention.hours=-1", "listeners=SSL://:1", "admin=root", "tls-client-ca=ca.pem",
				"topic-default=retention.ms=-1", "listener=a.admin=root"}},
		{newSettingNames(clientProperties),
			[]string{"acks=1", "client.id=", "bootstrap.servers=b:1", "ssl.key.password=secret", `sasl.jaas.config=a.B required password="secret";`},
			[]string{"security.protocol=SSL", "bootstrap.servers: b:1", "ssl.truststore.location=ca.pem", "sasl.mechanism=PLAIN"}},
	} {
		for _, line := range role.lines {
			for _, joint := range []string{"", " ", "\\\n", " \\\r\n  ", `\n`} {
				for _, setting := range role.settings {
					// The last line overrides the joined one.
					text := "a=b\n" + line + joint + setting + "\n" + line
					_, err := parseProperties("file", []byte(text), role.names)
					if assert.Error(t, err, text) {
						assert.Regexp(t, "^file:2: .*its value contains another property", err, text)
						assert.NotContains(t, err.Error(), "secret")
					}
				}
			}
		}
	}
}

func TestSettingsJoinedToComments(t *testing.T) {
	t.Parallel()
	const rejected, accepted = "rejected", "accepted"
	for comment, want := range map[string]string{
		"# the endssl.client.auth=required":                    rejected,
		"#endssl.client.auth=required":                         rejected,
		"# The end.ssl.client.auth=required":                   rejected,
		"# Do not edit!ssl.client.auth=required":               rejected,
		"# Is this needed?ssl.client.auth=required":            rejected,
		"#### TLS ####ssl.client.auth=required":                rejected,
		"#log.dirs=/data/ssl.client.auth=required":             rejected,
		`#sasl.jaas.config=a b="c";ssl.client.auth=required`:   rejected,
		"# the endlistener.name.ssl.ssl.client.auth=required":  rejected,
		"#endlistener.name.ssl.ssl.client.auth=required":       rejected,
		"#num.io.threads=8log.retention.hours=-1":              rejected,
		"#metrics: 127.0.0.1:9308admin: root":                  rejected,
		"#metrics: 127.0.0.1:9308listener:":                    rejected,
		"# the endtls-client-ca: ca.pem":                       rejected,
		"# the endauthorize: true":                             rejected,
		"# sysadmin: Ada":                                      accepted,
		"#ssl.client.auth=required":                            accepted,
		"#   listeners = PLAINTEXT://your.host.name:9092":      accepted,
		"#advertised.listeners=PLAINTEXT://kafka-admin:9092":   accepted,
		"#metadata.log.dir=/tmp":                               accepted,
		"#zookeeper.ssl.keystore.location=a":                   accepted,
		"# or listener.name.sasl_ssl.ssl.client.auth=required": accepted,
		"# Set `ssl.client.auth=required` or --admin=root.":    accepted,
		"#topic-default=compression.type=zstd":                 accepted,
		"#  - outside.tls-cert=cert.pem":                       accepted,
		`#  user_admin="secret";`:                              accepted,
		"# java -Dlog.dir=/tmp":                                accepted,
	} {
		for file, text := range map[string]string{"a.properties": "dir=d\n" + comment, "a.yaml": "dir: d\n" + comment, "b.yaml": "\ndir: d " + comment} {
			r := env{}.run(t, "serve", "--check", "--config", fileWith(t, file, text))
			switch want {
			case rejected:
				assert.Equal(t, exitUsage, r.status, text)
				assert.Contains(t, r.stderr, file+":2: the comment is joined to the setting", text)
			default:
				assert.Equal(t, result{exitOK, r.stdout, ""}, r, text)
			}
		}
	}
	for _, comment := range []string{"# productionbootstrap.servers=b:1", "# For production.bootstrap.servers=b:1", "#acks=1security.protocol=SSL"} {
		r := env{}.run(t, "topic", "list", "--brokers", "127.0.0.1:0", "--command-config", fileWith(t, "client.properties", "acks=1\n"+comment))
		assert.Contains(t, r.stderr, ":2: the comment is joined to the setting", comment)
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
			`listener.name.a.plain.sasl.jaas.config=` + "\nsasl.login.x=a.B required user_admin=\"dir=a\" \\\n user_num.partitions='b';",
		},
		"a.yaml": {`rack: "rack=a"`, "listener: [outside.admin=root]", "listener:\n  outside.admin: root", "topic-default: [compression.type=zstd]"},
	} {
		for _, line := range lines {
			_, err := configIn(t, file, line)
			assert.NoError(t, err, line)
		}
	}
}

func runIn(t *testing.T, environ []string, args ...string) result {
	e := env{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		e[name] = value
	}
	var stdout, stderr bytes.Buffer
	a := newApp(strings.NewReader(""), &stdout, &stderr, e.get)
	a.environ = environ
	return result{a.run(testContext(t), args), stdout.String(), stderr.String()}
}

func TestJoinedVariablesAreRejected(t *testing.T) {
	t.Parallel()
	check := []string{"serve", "--check", "--in-memory"}
	for _, entry := range []string{
		"LEAT_RACK=aLEAT_ADMIN=root", "LEAT_RACK=a LEAT_ADMIN=root", "LEAT_RACK=LEAT_ADMIN=root",
		"LEAT_ADMIN_PASSWORD=secretLEAT_TLS_CLIENT_CA=ca.pem", "LEAT_PASSWORD=secretLEAT_BROKERS=b:1", "LEAT_USER=adaLEAT_PASSWORD=secret",
		"AWS_SECRET_ACCESS_KEY=secretLEAT_BUCKET_KEY_FILE=keys", "GOGC=50LEAT_AUTHORIZE=true",
	} {
		for _, args := range [][]string{check, {"topic", "list", "--brokers", "127.0.0.1:0"}} {
			r := runIn(t, []string{entry}, args...)
			variable, _, _ := strings.Cut(entry, "=")
			assert.Equal(t, exitUsage, r.status, entry)
			assert.Contains(t, r.stderr, variable+": its value contains another variable")
			assert.NotContains(t, r.stderr, "secret")
		}
	}
	r := runIn(t, []string{"SUDO_COMMAND=env LEAT_LOG_LEVEL=info leat", "LEAT_LOG_LEVEL=info", "LEAT_PASSWORD=AB_CD=", "OPTS=MY_NAME=a"}, check...)
	require.Equal(t, result{exitOK, r.stdout, ""}, r)
}

// leat does not know this property, so only the name of the directory shows the mistake.
func TestNewDirectoryJoinedToAnUnknownPropertyIsRejected(t *testing.T) {
	t.Parallel()
	dir := filepath.ToSlash(filepath.Join(t.TempDir(), "datanum.network.threads=3"))
	r := env{}.run(t, "serve", "--check", "--config", fileWith(t, "a.properties", "log.dirs="+dir))
	require.Equal(t, exitUsage, r.status)
	require.Contains(t, r.stderr, "would become part of the name")
}

// Earlier releases created such directories.
func TestJoinedDirectoryThatExistsIsAccepted(t *testing.T) {
	t.Parallel()
	for i, suffix := range []string{"num.io.threads=8", "LEAT_RACK=a"} {
		dir := filepath.ToSlash(filepath.Join(t.TempDir(), "data"+suffix))
		require.NoError(t, os.Mkdir(dir, 0o700))
		r := runIn(t, []string{[]string{"LEAT_CONFIG=" + fileWith(t, "a.properties", "log.dirs="+dir), "LEAT_DIR=" + dir}[i]}, "serve", "--check")
		require.Zero(t, r.status, r.stderr)
		require.Contains(t, r.stdout, fmt.Sprintf("dir: %q", dir))
	}
}
