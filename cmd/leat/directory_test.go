package main

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/faultnet"
	"github.com/leatlog/leat/internal/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func onDir(dir, line string) []string { return append(strings.Fields(line), "--dir", dir) }

func consolePage(t *testing.T, console *background, path string) string {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(console.ready(t).Console + path)
	require.NoError(t, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return string(page)
}

func TestCommandsOnRunningAndStoppedDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("d", 150))
	cfg := leat.Config{Dir: dir, Socket: leat.UnixSocket()}
	l := fixture.Open(t, cfg)
	fixture.CreateTopic(t, l, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
	mustLeat(t, "", onDir(dir, "topic create orders")...)
	w, err := l.NewWorker(t.Context(), "mailer", []string{"orders"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	for _, line := range []string{"produce orders", "produce rows --key k", "user set ada", "acl allow ada read topic:orders",
		"group reset billing --topic orders --to-earliest --execute", "queue schedule set nightly --every 8760h --topic orders"} {
		mustLeat(t, "hello-world\n", onDir(dir, line)...)
	}
	read := func() {
		for line, want := range map[string]string{
			"topic list": "orders", "topic describe orders": "orders", "consume orders -e": "hello", "table get rows k": "hello", "table scan rows": "hello",
			"group list": "billing", "group describe billing": "orders", "group reset billing --all-topics --to-latest": "orders",
			"queue list": "mailer", "queue describe mailer": "orders", "queue jobs mailer": "ready", "queue config mailer": "share.", "queue schedule list": "nightly",
			"user list": "ada", "acl list": "ada", "acl explain ada read topic:orders": "ada", "quota list": "", "cluster status": "1 broker",
		} {
			assert.Contains(t, mustLeat(t, "", onDir(dir, line)...), want, line)
		}
		assert.Contains(t, mustLeat(t, "", "__complete", "topic", "delete", "--dir", dir, "o"), "orders")
	}
	read()
	console := runInBackground(t, onDir(dir, "console --listen 127.0.0.1:0")...)
	require.Contains(t, consolePage(t, console, "topics"), "orders")
	require.NoError(t, l.Close())
	require.NoError(t, fixture.Open(t, cfg).Close(), "the console must not take the lock during a restart")
	console.stop()

	unchanged := fixture.WatchFiles(t, dir)
	console = runInBackground(t, onDir(dir, "console --listen 127.0.0.1:0")...)
	require.Contains(t, consolePage(t, console, "topics"), "orders")
	require.Contains(t, console.stderr.String(), "cannot start until")
	read()
	console.stop()
	require.Equal(t, "hello-world\n", mustLeat(t, "", onDir(dir, "consume orders")...))
	for _, line := range []string{"produce orders", "topic delete orders", "consume orders -g billing", "queue config mailer -c a=b", "queue pause mailer", "erase"} {
		r := leatIn(t, testContext(t), "x\n", onDir(dir, line)...)
		assert.Equal(t, exitFailed, r.status, line)
		assert.Contains(t, r.stderr, "needs a running Log", line)
	}
	unchanged()

	fixture.Open(t, leat.Config{Dir: dir})
	require.Regexp(t, `is running, but its socket is unavailable.*\nhint: .*Config.Socket`, leatIn(t, testContext(t), "", onDir(dir, "topic list")...).stderr)
}

func TestDirectoryMisuse(t *testing.T) {
	dir := t.TempDir()
	defer fixture.WatchFiles(t, dir)()
	for want, args := range map[string][]string{
		"contains no Log":       onDir(dir, "topic list"),
		"--dir: ":               onDir(filepath.Join(dir, "missing"), "topic create t"),
		"--dir and --user":      onDir(dir, "topic list --user ada"),
		"--dir and --login":     onDir(dir, "console --login"),
		"requires --dir-bucket": onDir(dir, "topic list --dir-bucket-key-file k"),
		"must name a directory": onDir("", "topic list --brokers="),
	} {
		r := leatIn(t, testContext(t), "", args...)
		assert.NotZero(t, r.status)
		assert.Contains(t, r.stderr, want)
	}
}

func TestStoppedDirectoryWithTieredRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, bucket := t.TempDir(), t.TempDir()
		l := fixture.Open(t, leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(bucket)}})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second})
		fixture.Produce(t, l, "t", 0, "a")
		time.Sleep(time.Minute)
		require.NoError(t, l.Close())
		require.Equal(t, "a\n", mustLeat(t, "", "consume", "t", "--dir", dir, "--dir-bucket", "file:///"+strings.TrimPrefix(filepath.ToSlash(bucket), "/")))
		r := leatIn(t, testContext(t), "", onDir(dir, "consume t")...)
		require.Equal(t, exitFailed, r.status)
		require.Contains(t, r.stderr, "set --dir-bucket")
	})
}

// The node's addresses exist only on a simulated network, so commands can reach them only through the relay.
func TestCommandsOnDirectoryOfNode(t *testing.T) {
	testenv.NeedsCluster(t)
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir, Socket: leat.UnixSocket(), WaitForLock: true,
		Machine: seam.Machine{Network: faultnet.New(1).Node("127.0.0.1").Process()},
		Cluster: &leat.ClusterConfig{NodeID: 1, RaftAddr: "127.0.0.1:7001", ClientAddr: "127.0.0.1:9001", Seeds: map[uint64]string{1: "127.0.0.1:7001"}, Insecure: true,
			Kafka: []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "not a secret"}})}}})
	mustLeat(t, "a\n", onDir(dir, "produce t --create")...)
	require.Equal(t, "a\n", mustLeat(t, "", onDir(dir, "consume t -e")...))
	require.NoError(t, l.Close())
	require.NoDirExists(t, filepath.Join(dir, "run"))
	defer fixture.WatchFiles(t, dir)()
	require.Contains(t, leatIn(t, testContext(t), "", onDir(dir, "topic list")...).stderr, "belongs to a cluster node")
}
