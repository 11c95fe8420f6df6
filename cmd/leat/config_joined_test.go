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

	"github.com/leatlog/leat/internal/test/testenv"
)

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
		"# End of config.authorize=true":                       rejected,
		"# End of config.admin: root":                          rejected,
		"##########authorizer.class.name=a":                    rejected,
		"# (see wiki)authorize=true":                           rejected,
		"# ----authorize: true":                                rejected,
		"# end of filelisteners=SASL_PLAINTEXT://:1":           rejected,
		"##authorize=true":                                     accepted,
		"######## authorize=true":                              accepted,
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
			r := env{}.run(t, "serve", "--check", "--config", testenv.File(t, file, text))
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
		r := env{}.run(t, "topic", "list", "--brokers", "127.0.0.1:0", "--command-config", testenv.File(t, "client.properties", "acks=1\n"+comment))
		assert.Contains(t, r.stderr, ":2: the comment is joined to the setting", comment)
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
	a.Environ = environ
	return result{a.run(testContext(t), args), stdout.String(), stderr.String()}
}

func TestEmptySecurityFlagsAndVariablesAreRejected(t *testing.T) {
	t.Parallel()
	check := []string{"serve", "--check", "--in-memory"}
	rejects := func(name string, environ []string, args ...string) {
		r := runIn(t, environ, args...)
		assert.Equal(t, exitUsage, r.status, name)
		assert.Regexp(t, name+":? is empty", r.stderr)
	}
	for _, flag := range []string{"config", "tls-cert", "tls-client-ca", "admin", "super-user", "sasl-enabled-mechanisms", "token-issuer", "raft-tls-ca", "console-password-file"} {
		rejects("--"+flag, nil, append(check, "--"+flag+"=")...)
	}
	for _, variable := range []string{"LEAT_CONFIG", "LEAT_TLS_CLIENT_CA", "LEAT_AUTHORIZE", "LEAT_DELETE_TOPICS", "LEAT_DIR_KEY_FILE", "LEAT_BUCKET_KEY_FILE"} {
		rejects(variable, []string{variable + "="}, check...)
	}
	rejects("a.tls-client-ca", nil, append(check, "--listener=a.tls-client-ca=")...)
	rejects("--tls-ca", nil, "topic", "list", "--brokers", "127.0.0.1:0", "--tls-ca=")

	r := runIn(t, []string{"LEAT_RACK=", "LEAT_INSECURE=", "LEAT_DELETE_TOPICS="}, append(check, "--delete-topics=false")...)
	assert.Equal(t, exitOK, r.status, r.stderr)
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
	r := env{}.run(t, "serve", "--check", "--config", testenv.File(t, "a.properties", "log.dirs="+dir))
	require.Equal(t, exitUsage, r.status)
	require.Contains(t, r.stderr, "would become part of the name")
}

// Earlier releases created such directories.
func TestJoinedDirectoryThatExistsIsAccepted(t *testing.T) {
	t.Parallel()
	for i, suffix := range []string{"num.io.threads=8", "LEAT_RACK=a"} {
		dir := filepath.ToSlash(filepath.Join(t.TempDir(), "data"+suffix))
		require.NoError(t, os.Mkdir(dir, 0o700))
		r := runIn(t, []string{[]string{"LEAT_CONFIG=" + testenv.File(t, "a.properties", "log.dirs="+dir), "LEAT_DIR=" + dir}[i]}, "serve", "--check")
		require.Zero(t, r.status, r.stderr)
		require.Contains(t, r.stdout, fmt.Sprintf("dir: %q", dir))
	}
}
