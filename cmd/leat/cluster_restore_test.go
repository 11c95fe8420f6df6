package main

import (
	"io"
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

func TestBackupRestoreFromDirectory(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	open := func(dir string) *leat.Log {
		l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, l.Close()) })
		return l
	}
	source, backup, checkpoint := open(filepath.Join(root, "source")), filepath.Join(root, "backup"), filepath.Join(root, "checkpoint")
	brokers := leattest.ServeKafka(t, source)
	mustLeat(t, "lamp\n", "produce", "t", "--create", "--brokers", brokers)
	mustLeat(t, "", "cluster", "backup", backup, "--brokers", brokers)
	require.NoError(t, source.Checkpoint(t.Context(), checkpoint))

	byArgument, byVariable, unused := filepath.Join(root, "a"), filepath.Join(root, "b"), filepath.Join(root, "c")
	getenv := func(name string) string { return map[string]string{"LEAT_DIR": byVariable}[name] }
	for dir, args := range map[string][]string{byArgument: {checkpoint, byArgument}, byVariable: {backup}} {
		require.Zero(t, newApp(nil, io.Discard, t.Output(), getenv).run(t.Context(), append([]string{"backup", "restore"}, args...)))
		require.Equal(t, []string{"lamp"}, valuesIn(t, open(dir)))
		require.Contains(t, failLeat(t, exitFailed, "backup", "restore", dir, unused), "not a backup")
	}
	require.Contains(t, failLeat(t, exitFailed, "backup", "restore", backup, byArgument), "never replaces data")
	require.Contains(t, failLeat(t, exitUsage, "backup", "restore", backup), "LEAT_DIR")
	require.Contains(t, failLeat(t, exitUsage, "backup", "restore", backup, unused, "--time", "1m"), "--time requires")
	require.NoDirExists(t, unused)
}

func TestPartialCopyOfABackupDoesNotOpen(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{"BACKUP"}, {"DEFAULTS"}, {"BACKUP", "DEFAULTS", "MANIFEST-000001"}} {
		dir := t.TempDir()
		for _, name := range names {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("{}"), 0o600))
		}
		for range 2 { // the first attempt must not create a store
			_, err := leat.Open(t.Context(), leat.Config{Dir: dir})
			require.ErrorIs(t, err, leat.ErrCorrupt, names)
			require.ErrorContains(t, err, "partial copy")
		}
	}
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "BACKUP"), 0o700)) // the program's own
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, l.Close())
}
