package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// tieredRecordBytes is the size of the values that produceTiered writes.
const tieredRecordBytes = 256 << 10

// produceTiered appends numbered records to the tiered topic t, and moves them to the bucket on all nodes.
func produceTiered(t *testing.T, in func(string, ...string) string, from, to int, nodes ...*leat.Log) {
	for i := from; i < to; i += 16 {
		var lines strings.Builder
		for n := i; n < min(i+16, to); n++ {
			fmt.Fprintf(&lines, "%06d:%s\n", n, strings.Repeat("x", tieredRecordBytes))
		}
		in(lines.String(), "produce", "t", "-K", ":", "--compression", "none")
	}
	time.Sleep(10 * time.Millisecond) // the local retention
	for _, l := range nodes {
		topic, err := l.Topic(t.Context(), "t")
		require.NoError(t, err)
		_, err = topic.ApplyRetention(t.Context())
		require.NoError(t, err)
	}
}

func createTiered(partitions int, more ...string) []string {
	return append([]string{"topic", "create", "t", "-p", fmt.Sprint(partitions), "-c", "remote.storage.enable=true", "-c", "local.retention.ms=1"}, more...)
}

// sizeOf returns the size of the files below a directory, which may be changing. It omits the recycled
// write-ahead logs, whose size is fixed.
func sizeOf(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil {
			if info, err := d.Info(); err == nil && !d.IsDir() && filepath.Ext(d.Name()) != ".log" {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}

// While a broker downloads a segment, it responds without records.
func TestCommandsReadSlowTieredStorage(t *testing.T) {
	t.Parallel()
	testenv.Sequential(t)
	const records = 140 // eight segments, more than the stalls that a backup tolerates
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		var machines [4]leat.Config
		nodes := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Remote, cfg.RetentionCheckInterval = &leat.RemoteConfig{Bucket: b}, 5*time.Second
			seam.Of(&machines[node]).FS = seam.Of(cfg).FS
		}))
		c := memoryCluster{nodes, t, nil, nodes.Dial}
		c.must("", createTiered(1, "--replication-factor", "1")...)
		leader := c.Leader("t", 0)
		produceTiered(t, c.must, 0, records)
		require.Eventually(t, func() bool { // once the Raft log has released them
			segments, _ := b.Size("segments/")
			return segments >= 8
		}, 2*time.Minute, time.Second)
		var downUntil, readTime atomic.Int64
		readTime.Store(int64(8 * time.Second))
		b.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
			if r.Op != "read" || !strings.HasPrefix(r.Name, "segments/") {
				return nil
			}
			if time.Now().Unix() < downUntil.Load() {
				return errors.New("down")
			}
			select {
			case <-time.After(time.Duration(readTime.Load())):
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		run := func(args ...string) string {
			c.Restart(leader) // empties the cache
			time.Sleep(3 * time.Second)
			began := time.Now()
			var stdout, stderr bytes.Buffer
			require.Zero(t, c.app("", &stdout, &stderr).run(t.Context(), append(args, "--brokers", c.ClientAddrs()[0])), "%q: %s", args, &stderr)
			require.GreaterOrEqual(t, time.Since(began), 8*time.Second)
			return stdout.String()
		}
		consume := func(from, to int, args ...string) {
			want := ""
			for n := from; n < to; n++ {
				want += fmt.Sprintf("%06d ", n)
			}
			require.Equal(t, want, run(append([]string{"consume", "t", "--format", "%k "}, args...)...), "%q", args)
		}
		consume(0, records, "-e")
		consume(0, records, "-e", "--since", "1h", "--read-committed")
		consume(20, 60, "--offset", "20", "-n", "40")
		downUntil.Store(time.Now().Add(time.Minute).Unix())
		consume(records-100, records, "-e", "--offset", "-100")
		// The command needs two empty fetches of up to 5 s each to give up. A segment must not arrive before that.
		usual := readTime.Swap(int64(20 * time.Second))
		for _, args := range [][]string{nil, {"--since", "1h"}} {
			c.Restart(leader)
			time.Sleep(3 * time.Second)
			r := c.run("", append([]string{"consume", "t", "-e", "--timeout", "3s"}, args...)...)
			require.Equal(t, exitFailed, r.status, args)
			require.Contains(t, r.stderr, "its bucket may be slow or unreachable", args)
		}
		readTime.Store(usual)

		dir := filepath.Join(t.TempDir(), "copy")
		require.Greater(t, parse[backupResult](t, run("cluster", "backup", dir, "--json")).Bytes, int64(records*tieredRecordBytes))
		requireAll := func(cfg leat.Config) {
			l, err := leat.Open(t.Context(), cfg)
			require.NoError(t, err)
			require.Equal(t, records, len(valuesIn(t, l)))
			require.NoError(t, l.Close())
		}
		requireAll(leat.Config{Dir: dir})

		for _, node := range []int{leader, leader%3 + 1} {
			c.Restart(leader)
			time.Sleep(3 * time.Second)
			require.NoError(t, c.Node(node).Checkpoint(t.Context(), "checkpoint"))
			cfg := machines[node]
			cfg.Dir = "checkpoint"
			requireAll(cfg)
		}
	})
}

// Tiered records go to the backup's prefix, which a new cluster then uses as its own bucket.
func TestClusterBackupOfTieredTopic(t *testing.T) {
	t.Parallel()
	testenv.Sequential(t)
	records, partitions := testenv.Size(80, 3200), testenv.Size(1, 2)
	l, err := leat.Open(t.Context(), leat.Config{Dir: t.TempDir(), Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir())}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	require.NoError(t, l.WaitBackup(t.Context()))
	in, fail := leatOn(t, leattest.ServeKafka(t, l))
	in("", createTiered(partitions)...)
	produceTiered(t, in, 0, records-20, l)
	url, objects := newDirBucket(t)
	parent := t.TempDir()
	staging := filepath.Join(parent, "staging")
	backUp := func() backupResult {
		out := parse[backupResult](t, in("", "cluster", "backup", staging, "--bucket", url, "--json"))
		require.Less(t, sizeOf(parent), int64(partitions)*6<<20)
		return out
	}
	var peak int64
	watching, stop := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ; watching.Err() == nil; time.Sleep(50 * time.Millisecond) {
			peak = max(peak, sizeOf(parent))
		}
	})
	backUp()
	stop()
	watcher.Wait()
	require.Less(t, peak, int64(320<<20), "the records pass in steps of 256 MiB")
	produceTiered(t, in, records-20, records, l)
	require.Less(t, backUp().Bytes, int64(21*tieredRecordBytes))
	require.Contains(t, fail(exitFailed, "cluster", "backup", staging), "specify that bucket")
	require.Positive(t, parse[remote.Verified](t, mustLeat(t, "", "backup", "verify", url, "--json")).Segments)
	stored, err := filepath.Glob(filepath.Join(objects, "segments", "*", "*"))
	require.NoError(t, err)
	lost := stored[len(stored)-1]
	require.NoError(t, os.Remove(lost))
	for _, out := range []string{fail(exitFailed, "cluster", "backup", staging, "--bucket", url), failLeat(t, exitFailed, "backup", "verify", url)} {
		require.Contains(t, out, filepath.Base(lost))
		require.Contains(t, out, "delete the staging directory")
	}
	require.NoError(t, os.RemoveAll(staging))
	in("", "topic", "create", "a") // would take the first id of a new staging directory
	backUp()
	again, err := filepath.Glob(filepath.Join(objects, "segments", "*", "*"))
	require.NoError(t, err)
	require.Equal(t, stored, again)

	dir, addrs := t.TempDir(), addrtest.FreeN(t, 2)
	want := strings.Fields(in("", "consume", "t", "-e", "--format", "%p/%o/%k "))
	require.Len(t, want, records)
	for _, flags := range [][]string{
		{"--dir", t.TempDir(), "--bucket-read-only"},
		{"--dir", dir, "--bucket-take-over", "--node-id", "1", "--raft-listen", addrs[1], "--seeds", "1=" + addrs[1]},
	} {
		mustLeat(t, "", "backup", "restore", url, flags[1])
		p := startProcess(t, append([]string{"serve", "--listen", addrs[0], "--bucket", url}, flags...)...)
		require.ElementsMatch(t, want, strings.Fields(mustLeat(t, "", "consume", "t", "-e", "--format", "%p/%o/%k ", "--brokers", addrs[0])))
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	}
	require.Contains(t, fail(exitFailed, "cluster", "backup", staging, "--bucket", url), "it is the tiered storage of cluster")
}

func TestClusterBackupRepeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.must("a\n", "produce", "t", "--create")
		url, dir := newDirBucket(t)
		staging := filepath.Join(t.TempDir(), "staging")
		for _, args := range [][]string{{"--every", "1m"}, {"--retention", "1h"}, {"--bucket-key-file", "k"}, {"--bucket="}, {"--bucket", url, "--every", "0"}} {
			require.Equal(t, exitUsage, c.run("", append([]string{"cluster", "backup", staging}, args...)...).status, args)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var stdout, stderr child // safe for concurrent use
		status := make(chan int, 1)
		go func() {
			status <- c.app("", &stdout, &stderr).run(ctx, []string{"cluster", "backup", staging, "--bucket", url, "--every", "20s", "--retention", "1s",
				"--json", "--brokers", c.ClientAddrs()[0]})
		}()
		time.Sleep(10 * time.Second)
		next := func(want string) { // awaits one more run
			t.Helper()
			before := len(stderr.diagnostics())
			time.Sleep(20 * time.Second)
			require.Contains(t, stderr.diagnostics()[before:], want)
		}
		first := parse[backupResult](t, stdout.diagnostics())
		require.Empty(t, first.Warnings)
		info, err := c.Node(1).ClusterInfo(ctx)
		require.NoError(t, err)
		require.Equal(t, 20*time.Second, info.BackupPeriod)
		require.WithinDuration(t, first.AsOf, info.LastBackup, time.Second)

		c.must("b\n", "produce", "t")
		require.NoError(t, os.Rename(dir, dir+".away"))
		next("backup failed")
		require.NoError(t, os.Rename(dir+".away", dir))
		next("backup uploaded")
		require.Equal(t, []string{"a"}, restoredValues(t, url, "--time="+exactTime(first.AsOf)))

		c.must("", "cluster", "backup", filepath.Join(t.TempDir(), "other"), "--bucket", url)
		next("run only one backup job")
		require.NoError(t, os.RemoveAll(staging))
		c.must("c\n", "produce", "t")
		for range 3 { // expired backups are deleted at most once a minute
			next("backup uploaded")
		}
		require.Contains(t, failLeat(t, exitFailed, "backup", "restore", url, t.TempDir(), "--time", exactTime(first.AsOf)), "oldest restorable time")

		stop()
		require.Zero(t, <-status, stderr.diagnostics())
		require.True(t, parse[leat.BackupInfo](t, mustLeat(t, "", "backup", "list", url, "--json")).Closed)
		mustLeat(t, "", "backup", "verify", url)
		require.Equal(t, []string{"a", "b", "c"}, restoredValues(t, url))
	})
}

func TestClusterBackupRejectsBucketInsideStaging(t *testing.T) {
	t.Parallel()
	url, dir := newDirBucket(t)
	brokers := leattest.ServeKafka(t, newLog(t))
	require.Contains(t, failLeat(t, exitUsage, "cluster", "backup", dir, "--bucket", url+"/objects", "--brokers", brokers), "inside DIR")
}
