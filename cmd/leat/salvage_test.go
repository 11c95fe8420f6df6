package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/sim/seam"
)

// damagedDir returns a closed Log whose topic "orders" has three batches. The files that match a pattern have a flipped
// bit in the second.
func damagedDir(t *testing.T, apartBytes int, pattern string) (dir string) {
	cfg := leat.Config{Dir: t.TempDir(), AutoCreateTopics: true}
	seam.Of(&cfg).ApartBytes = apartBytes
	log, err := leat.Open(testContext(t), cfg)
	require.NoError(t, err)
	p, err := log.NewProducer()
	require.NoError(t, err)
	for _, value := range []string{"first", "the needle", "last"} {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "orders", Value: []byte(value)})
		require.NoError(t, err)
	}
	require.NoError(t, log.Close())
	files, err := filepath.Glob(filepath.Join(cfg.Dir, pattern))
	require.NoError(t, err)
	for _, file := range files {
		data, err := os.ReadFile(file)
		require.NoError(t, err)
		if at := plaintext.Locate(data, []byte("the needle")); at >= 0 {
			data[at] ^= 1
			require.NoError(t, os.WriteFile(file, data, 0o600))
			return cfg.Dir
		}
	}
	t.Fatal("no file has the record")
	return ""
}

func TestSalvageReportsAndAcceptsLoss(t *testing.T) {
	t.Parallel()
	dir := damagedDir(t, 1, "*/*.values")
	dry := leatIn(t, testContext(t), "", "salvage", "--dir", dir)
	require.Equal(t, exitFailed, dry.status, dry.stderr)
	require.Regexp(t, `(?s)^Damaged files: \S+\.values\n.*RECORDS\norders +0 +1 +1 +1\n\nNothing was changed.\n$`, dry.stdout)
	require.Contains(t, dry.stderr, "reading all files")
	require.Contains(t, dry.stderr, "hint: restore a backup of a time before the damage, or accept the loss by repeating this command with --execute")

	done := mustLeat(t, "", "salvage", "--dir", dir, "--execute", "--json")
	require.Contains(t, strings.Join(strings.Fields(done), ""),
		`"records":[{"topic":"orders","partition":0,"offset":1,"next":2,"count":1}],"groups":[],"queues":[],"replicas":[]}`)
	require.Equal(t, "first\nlast\n", mustLeat(t, "", "consume", "orders", "--dir", dir))
	require.Equal(t, "No loss was found.\n", mustLeat(t, "", "salvage", "--dir", dir, "--full"))
}

func TestSalvageRejectsUnsuitableDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.Contains(t, failLeat(t, exitUsage, "salvage"), "--dir must name")
	require.Contains(t, failLeat(t, exitUsage, "salvage", "--dir", dir, "--dir-bucket-key-file", "keys"), "requires --dir-bucket")
	require.Contains(t, failLeat(t, exitFailed, "salvage", "--dir", dir), "contains no log")
	log, err := leat.Open(testContext(t), leat.Config{Dir: dir})
	require.NoError(t, err)
	require.Contains(t, failLeat(t, exitFailed, "salvage", "--dir", dir), "stop the Log or node first")
	require.NoError(t, log.Close())
}

// A supervisor restarts a server that has failed, and the next start salvages the file.
func TestStandaloneServerExitsAfterStopForDamage(t *testing.T) {
	t.Parallel()
	dir := damagedDir(t, 0, "*.sst")
	args := []string{"serve", "--dir", dir, "--listen", "127.0.0.1:0", "--socket"}
	server := startProcess(t, args...)
	// Erasing the first record makes a compaction read the damaged block. The requests may fail with the server.
	client, err := kgo.NewClient(kgo.SeedBrokers(regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(server.ready)))
	require.NoError(t, err)
	defer client.Close()
	var first kadm.Offsets
	first.Add(kadm.Offset{Topic: "orders", At: 1})
	_, _ = kadm.NewClient(client).DeleteRecords(testContext(t), first)
	leatIn(t, testContext(t), "", "erase", "--dir", dir, "--timeout", "2s")
	require.Equal(t, exitFailed, server.await(t), server.diagnostics())
	require.Contains(t, server.diagnostics(), "hint: restart the server, which salvages the damaged file")

	server = startProcess(t, args...)
	mustLeat(t, "new\n", "produce", "orders", "--dir", dir)
	require.Zero(t, server.end(t, os.Interrupt))
	require.Contains(t, server.diagnostics(), "damaged files were salvaged")
}
