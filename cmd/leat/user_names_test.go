package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
)

// TestUsersWithAnyText requires that every user whom a command accepts can log in with every mechanism.
func TestUsersWithAnyText(t *testing.T) {
	t.Parallel()
	const admin = "zoë"
	adminFile := passwordFile(t, "größe")
	p, r := startServe(t, "--in-memory", "--listen", "127.0.0.1:0", "--admin", admin, "--admin-password-file", adminFile)
	asAdmin := func(stdin string, args ...string) string {
		return mustLeat(t, stdin, append(args, "--brokers", r.Listen, "--user", admin, "--password-file", adminFile)...)
	}
	for user, password := range map[string]string{"jürgen": "pässwort", "山田 太郎": " with spaces ", "CN=a,O=b=2C": "x=1,y=2"} {
		asAdmin(password+"\n", "user", "set", user)
		require.Contains(t, asAdmin("", "user", "list"), user)
		for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"} {
			mustLeat(t, "", "topic", "list", "--brokers", r.Listen, "--user", user, "--password-file", passwordFile(t, password), "--sasl-mechanism", mechanism)
		}
		asAdmin("", "user", "delete", user)
		require.NotContains(t, asAdmin("", "user", "list"), user)
	}
	require.Equal(t, exitOK, p.end(t, os.Interrupt))
}

// Kafka would store the user, and then reject each login.
func TestUserSetOnKafkaRequiresASCII(t *testing.T) {
	t.Parallel()
	_, brokers := fakeKafka(t, kfake.NumBrokers(1))
	in, fail := leatOn(t, brokers)
	file := passwordFile(t, "pässwort")
	require.Contains(t, fail(exitFailed, "user", "set", "jürgen", "--new-password-file", file), "only ASCII user names")
	in("", "user", "set", "juergen", "--new-password-file", file)
	require.NotContains(t, in("", "user", "list"), "jürgen")
}
