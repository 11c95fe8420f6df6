package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/leattest"
)

func requireNoPlaintext(t *testing.T, root, text string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		require.False(t, plaintext.Contains(data, []byte(text)), path)
		return err
	}))
}

func TestCommandsTakeTheKeyOfADirectory(t *testing.T) {
	t.Parallel()
	const secret = "a secret value"
	plain, root, key := t.TempDir(), t.TempDir(), newKeyFile(t, "1")
	url, bucketDir := newDirBucket(t)
	appendTo(t, plain, leat.DirBucket(bucketDir), secret)
	converted, restored, backedUp := filepath.Join(root, "converted"), filepath.Join(root, "restored"), filepath.Join(root, "backup")

	require.Contains(t, failLeat(t, exitUsage, "convert", plain, converted), "--dir-key-file must name")
	require.Contains(t, mustLeat(t, "", "convert", plain, converted, "--dir-key-file", key), "encrypted ")
	require.Contains(t, mustLeat(t, "", "backup", "restore", url, restored, "--dir-key-file", key), "--dir-key-file "+key)
	source, err := leat.Open(t.Context(), leat.Config{Dir: plain})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, source.Close()) })
	mustLeat(t, "", "cluster", "backup", backedUp, "--brokers", leattest.ServeKafka(t, source), "--dir-key-file", key)
	require.Contains(t, failLeat(t, exitFailed, "backup", "restore", backedUp, backedUp+"2"), "no key is configured")
	mustLeat(t, "", "backup", "restore", backedUp, backedUp+"2", "--dir-key-file", key)
	requireNoPlaintext(t, root, secret)

	for _, dir := range []string{converted, restored, backedUp + "2"} {
		require.Equal(t, secret+"\n", mustLeat(t, "", "consume", "t", "--dir", dir, "--dir-key-file", key))
	}
	require.Equal(t, secret+"\n", env{"LEAT_DIR_KEY_FILE": key}.run(t, "consume", "t", "--dir", converted).stdout)
	require.Equal(t, "No loss was found.\n", mustLeat(t, "", "salvage", "--dir", converted, "--dir-key-file", key))
	for _, args := range [][]string{{"consume", "t"}, {"salvage"}, {"serve", "--listen", "127.0.0.1:0"}, {"cluster", "recover", "--lost", "2"}} {
		args = append(args, "--dir", converted)
		require.Contains(t, failLeat(t, exitFailed, args...), "hint: --dir-key-file")
		require.Contains(t, failLeat(t, exitFailed, append(args, "--dir-key-file", newKeyFile(t, "2"))...), "the configured keys have the ids")
	}

	mustLeat(t, "", "convert", converted, converted+"2", "--dir-key-file", key, "--decrypt")
	require.Equal(t, secret+"\n", mustLeat(t, "", "consume", "t", "--dir", converted+"2"))
}

func TestEncryptedDirectoryNeedsAnEncryptedBucket(t *testing.T) {
	t.Parallel()
	l, key, staging := newLog(t), newKeyFile(t, "1"), filepath.Join(t.TempDir(), "staging")
	addr := leattest.ServeKafka(t, l)
	mustLeat(t, "", "topic", "create", "t", "--brokers", addr)
	mustLeat(t, "a secret value\n", "produce", "t", "--brokers", addr)
	url, _ := newDirBucket(t)
	for _, args := range [][]string{{"serve", "--check", "--dir", "data"}, {"cluster", "backup", staging, "--brokers", addr}} {
		args = append(args, "--dir-key-file", key, "--bucket", url)
		require.Contains(t, failLeat(t, exitUsage, args...), "--bucket-allow-unencrypted")
		mustLeat(t, "", append(args, "--bucket-allow-unencrypted")...)
	}
	requireNoPlaintext(t, staging, "a secret value")
	restored := filepath.Join(t.TempDir(), "restored")
	require.Contains(t, failLeat(t, exitFailed, "backup", "restore", url, restored), "the backup is of an encrypted directory")
	mustLeat(t, "", "backup", "restore", url, restored, "--dir-key-file", key)
	require.Equal(t, "a secret value\n", mustLeat(t, "", "consume", "t", "--dir", restored, "--dir-key-file", key))

	encrypted, err := leat.Open(t.Context(), leat.Config{Dir: restored, Encryption: leat.KeyFile(key)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, encrypted.Close()) })
	require.Contains(t, failLeat(t, exitFailed, "cluster", "backup", staging+"2", "--brokers", leattest.ServeKafka(t, encrypted)), "the source is encrypted")
}
