package main

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/directory/dirsocket"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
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
	for _, line := range []string{"produce orders", "topic delete orders", "consume orders -g billing", "queue config mailer -c a=b", "queue pause mailer", "erase", "table put rows k v"} {
		r := leatIn(t, testContext(t), "x\n", onDir(dir, line+" --timeout 1ms")...)
		assert.Equal(t, exitFailed, r.status, line)
		assert.Contains(t, r.stderr, "needs a running Log", line)
	}
	unchanged()

	fixture.Open(t, leat.Config{Dir: dir})
	require.Regexp(t, `is running, but its socket is unavailable.*\nhint: .*Config.Socket`, leatIn(t, testContext(t), "", onDir(dir, "topic list --timeout 1ms")...).stderr)
}

func TestCommandWaitsForSocketOfStartingLog(t *testing.T) {
	for _, name := range []string{"consume", "produce"} {
		synctest.Test(t, func(t *testing.T) {
			a := newApp(strings.NewReader(""), io.Discard, io.Discard, env{}.get)
			a.command, a.dir.path, a.client.timeout = &cobra.Command{Use: name}, t.TempDir(), defaultTimeout
			fixture.Open(t, leat.Config{Dir: a.dir.path})
			attached := make(chan error, 1)
			go func() { attached <- a.attach(t.Context()) }()
			time.Sleep(time.Second)
			ln, err := dirsocket.Listen(a.dir.path, dirsocket.Kafka)
			require.NoError(t, err)
			defer ln.Close()
			require.NoError(t, <-attached)
			require.Equal(t, dirsocket.Addr, a.client.localAddr)
		})
	}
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
		"must name a state":     onDir(dir, "queue cancel q --key k --state= --timeout 1ms"),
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

// openNodes opens a cluster that requires authentication. Its addresses exist only on a simulated network, so commands can
// reach them only through the relay.
func openNodes(t *testing.T, network *faultnet.Network) (dirs [3]string, nodes [3]*leat.Log) {
	testenv.NeedsCluster(t)
	seeds := map[uint64]string{1: "127.0.0.1:7001", 2: "127.0.0.2:7001", 3: "127.0.0.3:7001"}
	var opening errgroup.Group
	for i := range nodes {
		dirs[i] = t.TempDir()
		id, host := uint64(i+1), fmt.Sprint("127.0.0.", i+1)
		opening.Go(func() (err error) {
			nodes[i], err = leat.Open(testContext(t), seam.With(leat.Config{Dir: dirs[i], Socket: leat.UnixSocket(), WaitForLock: true, Logger: slog.New(slog.DiscardHandler),
				Cluster: &replication.Config{NodeID: id, RaftAddr: seeds[id], ClientAddr: host + ":9001", Seeds: seeds, Insecure: true,
					Kafka: []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "not a secret"}})}}}, seam.Machine{Network: network.Node(host).Process()}))
			if err == nil {
				t.Cleanup(func() { assert.NoError(t, nodes[i].Close()) })
			}
			return err
		})
	}
	require.NoError(t, opening.Wait())
	return dirs, nodes
}

func TestCommandsOnDirectoriesOfNodes(t *testing.T) {
	dirs, nodes := openNodes(t, faultnet.New(1))
	fixture.CreateTopic(t, nodes[0], "t", leat.TopicConfig{})
	for _, dir := range dirs { // two of them are not the leader's
		mustLeat(t, "a\n", onDir(dir, "produce t --create --timeout 1m")...)
	}
	require.NoError(t, nodes[0].Close())
	for _, dir := range dirs[1:] {
		require.Equal(t, "a\na\na\n", mustLeat(t, "", onDir(dir, "consume t -n 3 --timeout 1m")...))
	}
	require.NoDirExists(t, filepath.Join(dirs[0], "run"))
	defer fixture.WatchFiles(t, dirs[0])()
	require.Contains(t, leatIn(t, testContext(t), "", onDir(dirs[0], "topic list")...).stderr, "belongs to a cluster node")
}
