package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestClusterRestore(t *testing.T) {
	t.Parallel()
	brokers, root := leattest.ServeKafka(t, newLog(t)), t.TempDir()
	backup, dir := filepath.Join(root, "backup"), filepath.Join(root, "volume", "data")
	mustLeat(t, "lamp\n", "produce", "t", "--create", "--brokers", brokers)
	mustLeat(t, "", "cluster", "backup", backup, "--brokers", brokers)
	require.NoError(t, os.MkdirAll(dir+".restoring/stray", 0o755)) // an interrupted restore

	mustLeat(t, "", "cluster", "restore", backup, "--dir", dir+"/")
	require.NoDirExists(t, dir+"/stray")
	require.NoDirExists(t, dir+".restoring")
	log, err := leat.Open(testContext(t), leat.Config{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	require.Equal(t, "lamp\n", mustLeat(t, "", "consume", "t", "--exit-at-end", "--brokers", leattest.ServeKafka(t, log)))
	mustLeat(t, "", "cluster", "backup", backup, "--brokers", brokers) // it is still a backup

	require.Contains(t, failLeat(t, exitFailed, "cluster", "restore", backup, "--dir", dir), "never replaces data")
	require.Contains(t, failLeat(t, exitFailed, "cluster", "restore", dir, "--dir", dir+"2"), "not a backup")
	require.Contains(t, failLeat(t, exitUsage, "cluster", "restore", backup), "--dir must")
	require.NoDirExists(t, dir+"2")
}
