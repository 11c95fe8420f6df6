package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// TestAccess has an administrator create a user, whose access is then governed by ACLs.
func TestAccess(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	as := func(user, password string) []string {
		return []string{"--brokers", addr, "--user", user, "--password-file", passwordFile(t, password)}
	}
	admin, shop := as("root", "r00t"), as("shop", "geheim ä")
	run := func(who []string, args ...string) string { return mustLeat(t, "", append(args, who...)...) }
	fail := func(who []string, args ...string) string { return failLeat(t, exitFailed, append(args, who...)...) }

	require.Contains(t, fail([]string{"--brokers", addr}, "topic", "list"), "SASL (--user)")
	require.Contains(t, fail(as("root", "root"), "topic", "list"), "hint: check --user and --password-file")
	run(admin, "topic", "create", "orders", "secrets")
	require.Equal(t, "set shop\n", mustLeat(t, "geheim ä\n", append([]string{"user", "set", "shop"}, admin...)...))
	require.Equal(t, []listedUser{{"root", []string{"SCRAM-SHA-256", "SCRAM-SHA-512"}}, {"shop", []string{"SCRAM-SHA-256", "SCRAM-SHA-512"}}},
		parse[[]listedUser](t, run(admin, "user", "list", "--json")))

	// Kafka's tools read credentials from a properties file.
	file := filepath.Join(t.TempDir(), "client.properties")
	require.NoError(t, os.WriteFile(file, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nbootstrap.servers="+addr+"\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=\"root\" \\\n  password=\"r00t\";\n"), 0o600))
	require.Contains(t, mustLeat(t, "", "topic", "list", "--command-config", file), "secrets")

	// Without an ACL the user sees no topics.
	require.Equal(t, "[]\n", run(shop, "topic", "list", "--json"))
	require.Equal(t, "no: no ACL allows it\n", run(admin, "acl", "explain", "shop", "write", "topic:orders"))
	require.Equal(t, "shop may write topic:ord*\n", run(admin, "acl", "allow", "shop", "write", "topic:ord*"))
	require.Equal(t, "yes: shop may write topic:ord*\n", run(admin, "acl", "explain", "shop", "write", "topic:orders"))
	mustLeat(t, "one\n", append([]string{"produce", "orders"}, shop...)...)
	require.Contains(t, failLeat(t, exitFailed, append([]string{"consume", "orders", "--exit-at-end"}, shop...)...), "TOPIC_AUTHORIZATION_FAILED")
	require.Contains(t, fail(shop, "topic", "delete", "orders"), "TOPIC_AUTHORIZATION_FAILED")
	require.Contains(t, fail(shop, "user", "list"), "CLUSTER_AUTHORIZATION_FAILED")

	// Deny overrides allow.
	run(admin, "acl", "deny", "*", "write", "topic:orders")
	require.Equal(t, "no: everybody may not write topic:orders\n", run(admin, "acl", "explain", "shop", "write", "topic:orders"))
	require.Len(t, parse[[]listedRule](t, run(admin, "acl", "list", "--on", "topic:orders", "--json")), 2)
	require.Equal(t, "deleted: everybody may not write topic:orders\n", run(admin, "acl", "delete", "*", "write", "topic:orders"))
	require.Equal(t, "deleted: shop may write topic:ord*\n", run(admin, "acl", "delete", "shop"))
	require.Contains(t, fail(admin, "acl", "delete", "shop"), "no matching ACL")

	require.Equal(t, "deleted shop\n", run(admin, "user", "delete", "shop"))
	require.Contains(t, fail(admin, "user", "delete", "shop"), `"leat user list" shows the users`)
	require.Contains(t, fail(shop, "topic", "list"), "hint: check --user")
}

// The ACL commands can prepare ACLs on a broker without an authorizer, and warn only there.
func TestACLCommandsWithoutAuthorizer(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	open := []string{"--brokers", leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())}
	secured := []string{"--brokers", leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})),
		"--user", "root", "--password-file", passwordFile(t, "r00t")}
	for _, line := range []string{"acl allow shop read topic:a", "acl deny shop write topic:a", "acl list", "acl explain shop read topic:a", "acl delete shop write topic:a"} {
		r := leatIn(t, testContext(t), "", append(strings.Fields(line), open...)...)
		require.Zero(t, r.status, r.stderr)
		require.Contains(t, r.stdout, "shop")
		require.Contains(t, r.stderr, "warning: ACLs are stored but not enforced")
	}
	r := leatIn(t, testContext(t), "", append([]string{"acl", "list"}, secured...)...)
	require.Contains(t, r.stdout, "shop")
	require.Empty(t, r.stderr)

	// An ACL that matches no client cannot be created by mistake, but one from another tool can be
	// deleted.
	require.Contains(t, failLeat(t, exitFailed, append([]string{"acl", "deny", "shop", "read", "topic:a", "--from", "10.0.0.0/8"}, secured...)...), "which matches no client")
	group := access.Rule{Resource: access.Resource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: "a"},
		Host: access.AnyHost, Operation: kmsg.ACLOperationRead}
	group.SetPrincipal("Group:ops")
	errs, err := accessadmin.AddRules(t.Context(), kafkatest.Client(t, open[1]), group)
	require.NoError(t, err)
	require.NoError(t, errs[0])
	require.Equal(t, "deleted: Group:ops may read topic:a\n", mustLeat(t, "", append([]string{"acl", "delete", "Group:ops"}, secured...)...))
}

// TestAccessUsage checks the usage errors of the ACL, quota and authentication flags.
func TestAccessUsage(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		`invalid resource "orders"`:             {"acl", "allow", "a", "write", "orders"},
		`unknown operation "writes"`:            {"acl", "allow", "a", "writes", "topic:orders"},
		"specify exactly one operation":         {"acl", "explain", "a", "read,write", "topic:orders"},
		"specify one resource, without *":       {"acl", "explain", "a", "read", "topic:*"},
		"specify either a user, or a user":      {"acl", "delete", "a", "read"},
		"require --user":                        {"topic", "list", "--password-file", "x"},
		"--user a requires a password":          {"topic", "list", "--user", "a"},
		`--sasl-mechanism "MD5" must be`:        {"topic", "list", "--user", "a", "--password-file", passwordFile(t, "b"), "--sasl-mechanism", "MD5"},
		"is empty":                              {"topic", "list", "--user", "a", "--password-file", passwordFile(t, "")},
		"nothing to set":                        {"quota", "set", "--of-user", "a"},
		"--requests: \"many\" is not a number":  {"quota", "set", "--of-user", "a", "--requests", "many"},
		"[of-user default-user of-client defau": {"quota", "set", "--requests", "1"},
	} {
		require.Contains(t, failLeat(t, exitUsage, args...), want)
	}
}

// TestQuotas sets, shows and deletes quotas.
func TestQuotas(t *testing.T) {
	t.Parallel()
	in, fail := leatOn(t, leattest.ServeKafka(t, newLog(t)))
	require.Equal(t, "set the quotas of client \"c\" of user \"u\"\n", in("", "quota", "set", "--of-user", "u", "--of-client", "c", "--produce", "1MiB", "--requests", "50%"))
	in("", "quota", "set", "--default-client", "--consume", "2MiB")
	require.Equal(t, "ENTITY                  QUOTA               VALUE\n"+
		"any client              consumer_byte_rate  2097152\n"+
		"client \"c\" of user \"u\"  producer_byte_rate  1048576\n"+
		"client \"c\" of user \"u\"  request_percentage  50\n", in("", "quota", "list"))
	in("", "quota", "set", "--default-client", "--consume", "none")
	require.Len(t, parse[[]listedQuota](t, in("", "quota", "list", "--json")), 1)
	in("", "quota", "delete", "--of-user", "u", "--of-client", "c")
	require.Equal(t, "set the quotas of address \"127.0.0.9\"\n", in("", "quota", "set", "--of-address", "127.0.0.9", "--connections", "100"))
	in("", "quota", "delete", "--of-address", "127.0.0.9")
	require.Equal(t, "[]\n", in("", "quota", "list", "--json"))
	require.Contains(t, fail(exitFailed, "quota", "delete", "--of-user", "u"), `user "u" has no quota`)
}

// TestServeAdmin starts a broker that creates its first administrator.
func TestServeAdmin(t *testing.T) {
	t.Parallel()
	dir, file := t.TempDir(), passwordFile(t, "r00t")
	p, r := startServe(t, "--dir", dir, "--listen", "127.0.0.1:0", "--admin", "root", "--admin-password-file", file)
	mustLeat(t, "", "topic", "create", "t", "--brokers", r.Listen, "--user", "root", "--password-file", file)
	require.Equal(t, exitFailed, leatIn(t, testContext(t), "", "topic", "list", "--brokers", r.Listen).status)
	require.Equal(t, exitOK, p.end(t, os.Interrupt))

	// The user survives a restart without the password file.
	p, r = startServe(t, "--dir", dir, "--listen", "127.0.0.1:0", "--super-user", "root")
	require.Contains(t, mustLeat(t, "", "topic", "list", "--brokers", r.Listen, "--user", "root", "--password-file", file), "t")
	require.Equal(t, exitOK, p.end(t, os.Interrupt))

	require.Contains(t, failLeat(t, exitUsage, "serve", "--in-memory", "--listen", "127.0.0.1:0", "--authorize"), "no superuser can authenticate")
	require.Contains(t, failLeat(t, exitUsage, "serve", "--in-memory", "--admin", "root"), "--admin root requires an initial password")
}

func passwordFile(t testing.TB, password string) string {
	return testenv.File(t, "password.txt", password+"\r\n")
}
