package privacy

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/plaintext"
)

const (
	// secret is part of every name, key and value that the tests store.
	secret = "SECRETMARK"
	topic  = secret + "-topic"

	keysFile, markerFile = "ENCRYPTION-KEYS", "marker.format-version.999999.999"
)

func key(n byte) []byte { return bytes.Repeat([]byte{n}, 32) }

// keys returns nil without numbers.
func keys(numbers ...byte) leat.KeySource {
	if len(numbers) == 0 {
		return nil
	}
	var all [][]byte
	for _, n := range numbers {
		all = append(all, key(n))
	}
	return leat.Keys(all...)
}

func open(t *testing.T, cfg leat.Config) *leat.Log {
	t.Helper()
	cfg.AutoCreateTopics = true
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() }) // a test closes the Log itself, unless it has cut the power
	return l
}

func value(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%s%06d", secret, i), 256) }

// produceSecret appends batches of 4 KiB records to n earlier ones, and returns their new number. Small batches go to the
// write-ahead log and to blob files, and large ones to the value log.
func produceSecret(t *testing.T, l *leat.Log, n, batches, perBatch int) int {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	for range batches {
		var rs []leat.Record
		for ; len(rs) < perBatch; n++ {
			rs = append(rs, leat.Record{Topic: topic, Key: []byte(secret), Value: value(n)})
		}
		_, err = p.ProduceSync(t.Context(), rs...)
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
	return n
}

// count verifies the records of produce, and returns their number.
func count(t *testing.T, l *leat.Log) (n int) {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		require.True(t, bytes.Equal(value(n), r.Value), "record %d", n)
		n++
	}
	require.NoError(t, c.Close())
	return n
}

// countIn is count for a closed Log.
func countIn(t *testing.T, cfg leat.Config) int {
	t.Helper()
	l := open(t, cfg)
	n := count(t, l)
	require.NoError(t, l.Close())
	return n
}

// filled returns a closed directory with n records.
func filled(t *testing.T, keys leat.KeySource) (dir string, n int) {
	dir = t.TempDir()
	l := open(t, leat.Config{Dir: dir, Encryption: keys})
	n = produceSecret(t, l, produceSecret(t, l, 0, 2, 100), 3, 1)
	require.NoError(t, l.Close())
	return dir, n
}

func eachFile(t *testing.T, root string, fn func(path string, data []byte)) {
	require.NoError(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		fn(path, data)
		return err
	}))
}

func hashes(t *testing.T, root string) map[string][sha256.Size]byte {
	all := make(map[string][sha256.Size]byte)
	eachFile(t, root, func(path string, data []byte) { all[path] = sha256.Sum256(data) })
	return all
}

// readable returns the files below root that show the secret.
func readable(t *testing.T, root string) (paths []string) {
	eachFile(t, root, func(path string, data []byte) {
		if plaintext.Contains(append(data, path...), []byte(secret)) {
			paths = append(paths, path)
		}
	})
	return paths
}

// requireKeyError checks that call fails because of the keys, and leaves dir unchanged.
func requireKeyError(t *testing.T, dir, text string, call func() error) {
	t.Helper()
	before, err := hashes(t, dir), call()
	require.ErrorIs(t, err, leat.ErrEncryptionKey)
	require.ErrorContains(t, err, text)
	require.False(t, errors.Is(err, leat.ErrCorrupt) || errors.Is(err, fs.ErrNotExist), "%v", err)
	require.Equal(t, before, hashes(t, dir))
}
