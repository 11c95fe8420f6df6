package main

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// A node exits with an explanation when writes to its disk fail.
func TestServeClusterExitsOnDiskFailure(t *testing.T) {
	t.Parallel()
	addrs := addrtest.FreeN(t, 2)
	p := startProcess(t, "serve", "--dir", t.TempDir(), "--listen", addrs[0], "--node-id", "1", "--raft-listen", addrs[1], "--seeds", "1="+addrs[1])
	require.NoError(t, unix.Prlimit(p.cmd.Process.Pid, unix.RLIMIT_FSIZE, &unix.Rlimit{}, nil)) // no file can be written
	r := leatIn(t, testContext(t), "", "topic", "create", "t", "--timeout", "1s", "--brokers", addrs[0])
	require.NotZero(t, r.status)
	require.Equal(t, exitFailed, p.await(t), p.diagnostics())
	require.Contains(t, p.diagnostics(), unix.EFBIG.Error()+"\nhint: free disk space and restart the node")
}
