//go:build unix

package main

import (
	"crypto/x509"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// unitSetting returns the words of a setting of the systemd unit.
func unitSetting(t *testing.T, name string) (words []string) {
	unit, err := os.ReadFile("../../deploy/systemd/leat.service")
	require.NoError(t, err)
	for _, m := range regexp.MustCompile(`(?m)^`+name+`=(.*)`).FindAllStringSubmatch(string(unit), -1) {
		words = append(words, strings.Fields(m[1])...)
	}
	return words
}

func TestUnitRestartsAfterCrash(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{"on-failure"}, unitSetting(t, "Restart"))
	require.Equal(t, []string{strconv.Itoa(exitUsage)}, unitSetting(t, "RestartPreventExitStatus"))
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_CORE, &limit))
	limit.Cur = 0 // as LimitCORE does; the child inherits it
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_CORE, &limit))

	s := startService(t, append(unitSetting(t, "Environment"), "LEAT_IN_MEMORY=true", "LEAT_LISTEN=127.0.0.1:0")...)
	s.awaitState(t, "READY=1\n")
	s.end(t, syscall.SIGSEGV) // the runtime exits as it does after a panic
	require.Equal(t, syscall.SIGABRT, s.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(), s.cmd.ProcessState)
}

// Only the failures that a restart cannot fix have the status at which the unit gives up.
func TestServeExitStatusOfClusterSettings(t *testing.T) {
	t.Parallel()
	addrs, dir := addrtest.FreeN(t, 4), t.TempDir()
	log, err := leat.Open(testContext(t), leat.Config{Dir: dir, Cluster: &replication.Config{
		NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1], Seeds: map[uint64]string{1: addrs[0]}}})
	require.NoError(t, err)
	defer log.Close()
	fail := func(status int, args, want string) {
		t.Helper()
		require.Contains(t, failLeat(t, status, strings.Fields("serve --listen "+addrs[3]+" "+args)...), want)
	}
	second := "--node-id 2 --raft-listen " + addrs[2] + " --seeds 1=" + addrs[0] + ",2=" + addrs[2]
	fail(exitUsage, second+" --in-memory --check --replication-factor 65", "--replication-factor")
	fail(exitUsage, second+" --in-memory --cluster-id other", "--cluster-id")
	fail(exitUsage, "--in-memory --node-id 1 --join --raft-listen "+addrs[2]+" --seeds 7="+addrs[0], "node id 1 is in use")
	fail(exitFailed, second+" --dir "+dir, "in use by another process")

	ca := certtest.New(t)
	_, cert, key := ca.Sign(t, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) })
	pem := testenv.File(t, "node.pem", string(cert)+string(key))
	fail(exitFailed, second+" --in-memory --tls-cert "+pem+" --tls-key "+pem+" --raft-tls-ca "+testenv.File(t, "ca.pem", string(ca.PEM)), "not valid before")
	fail(exitFailed, second+" --in-memory --token-keys "+dir+"/missing.json", "missing.json")

	require.NoError(t, log.Close())
	fail(exitUsage, second+" --dir "+dir, "belongs to node 1")
	fail(exitUsage, "--dir "+dir, "belongs to a cluster node")
}
