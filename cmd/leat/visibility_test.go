package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestCommandsReportWhatACLsHide(t *testing.T) {
	t.Parallel()
	addr := leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}}))
	password := passwordFile(t, "secret")
	as := func(user string, args ...string) result {
		return leatIn(t, testContext(t), "secret\n", append(args, "--brokers", addr, "--user", user, "--password-file", password)...)
	}
	for _, args := range [][]string{
		{"topic", "create", "orders", "secrets"}, {"produce", "orders"}, {"produce", "secrets"}, {"user", "set", "ada"},
		{"group", "reset", "open", "--topic", "orders", "--to-earliest", "--execute"},
		{"group", "reset", "mixed", "--topic", "orders", "--topic", "secrets", "--to-earliest", "--execute"},
		{"group", "reset", "closed", "--topic", "secrets", "--to-earliest", "--execute"},
		{"queue", "schedule", "set", "tick", "--topic", "secrets", "--every", "24h"},
		{"acl", "allow", "ada", "describe", "group:*"}, {"acl", "allow", "ada", "describe", "topic:orders"},
	} {
		r := as("root", args...)
		require.Zero(t, r.status, "%v: %s", args, r.stderr)
	}

	for want, args := range map[string][]string{
		"warning: topics may be missing":            {"topic", "list"},
		"warning: groups and queues may be missing": {"group", "list"},
		"queues may be missing":                     {"queue", "list", "--json"},
		"warning: schedules are missing":            {"queue", "schedule", "list"},
		"warning: some offsets may not be reset":    {"group", "reset", "mixed", "--all-topics", "--to-latest"},
	} {
		r := as("ada", args...)
		require.Zero(t, r.status, r.stderr)
		require.Contains(t, r.stderr, want)
		require.Empty(t, as("root", args...).stderr, args)
	}

	require.Contains(t, as("ada", "group", "describe", "open").stdout, "lag 1,")
	for _, group := range []string{"mixed", "closed"} {
		r := as("ada", "group", "describe", group)
		require.Equal(t, exitFailed, r.status)
		require.Contains(t, r.stdout, "lag unknown")
		g := parse[[]describedGroup](t, as("ada", "group", "describe", group, "--json").stdout)[0]
		require.EqualValues(t, -1, g.Lag)
		require.Positive(t, g.LagUnknown)
	}
	require.Contains(t, as("ada", "cluster", "status").stdout, "at least 1 topics")
	require.NotContains(t, as("root", "cluster", "status").stdout, "at least")
}

func TestClusterStatusSaysWhetherDataIsSafe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(*leat.Config) {})
		c.must("", "topic", "create", "t", "-p", "3", "-r", "3")
		require.NotContains(t, c.must("", "cluster", "status"), "Data is")
		c.Stop(3)
		time.Sleep(20 * time.Second)
		out := c.must("", "cluster", "status")
		require.Contains(t, out, "Data is safe")
		require.Regexp(t, `Broker 3 is down\. .* add a node first`, out)
	})
}
