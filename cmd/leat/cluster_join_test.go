package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// A node that has joined restarts from its stored peers, and warns if --brokers no longer leads to them.
func TestClusterJoinRestartsWhateverItsBrokers(t *testing.T) {
	t.Parallel()
	const warning = "--brokers would mislead this node"
	own, other, addrs := oneNode(t), oneNode(t), addrtest.FreeN(t, 3)
	flags := []string{"--dir", filepath.Join(t.TempDir(), "2"), "--listen", addrs[0], "--raft-listen", addrs[1], "--node-id"}
	join := func(id, brokers string) []string {
		return append(append([]string{"cluster", "join", "--brokers", brokers}, flags...), id)
	}
	serve := append(append([]string{"serve"}, flags...), "2")

	require.Contains(t, failLeat(t, exitFailed, join("2", addrs[2])...), "cannot reach a broker")
	require.Contains(t, failLeat(t, exitFailed, join("1", own.addr)...), "unused --node-id")
	require.Contains(t, failLeat(t, exitUsage, serve...), "--seeds")
	for _, tc := range []struct {
		args  []string
		cause string // of the warning, if there is one
	}{
		{join("2", own.addr), ""},
		{join("2", own.addr), ""},
		{join("2", addrs[2]), "cannot reach a broker"},
		{join("2", other.addr), "the brokers belong to cluster"},
		{serve, ""},
	} {
		p := startProcess(t, tc.args...)
		if tc.cause != "" {
			require.Eventually(t, func() bool { return strings.Contains(p.diagnostics(), warning) }, time.Minute, 10*time.Millisecond)
			require.Contains(t, p.diagnostics(), tc.cause)
		}
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
		require.Equal(t, tc.cause != "", strings.Contains(p.diagnostics(), warning), p.diagnostics())
	}
}
