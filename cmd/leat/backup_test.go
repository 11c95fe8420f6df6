package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/miniotest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// newDirBucket returns the URL and the path of an empty bucket.
func newDirBucket(t testing.TB) (url, dir string) {
	dir = t.TempDir()
	return bucket.Location(leat.DirBucket(dir)), dir
}

// newKeyFile returns a file with one key for each hexadecimal digit.
func newKeyFile(t testing.TB, digits string) string {
	text := ""
	for _, d := range digits {
		text += strings.Repeat(string(d), 64) + "\n"
	}
	return testenv.File(t, "bucket.key", text)
}

// appendTo opens a Log with a bucket, appends each value to topic t, and returns the time of each.
func appendTo(t *testing.T, dir string, b leat.Bucket, values ...string) (times []time.Time) {
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir, AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: b}})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	require.NoError(t, l.WaitBackup(t.Context()))
	for _, v := range values {
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t", Value: []byte(v)}) }))
		require.NoError(t, l.WaitBackup(t.Context()))
		times = append(times, time.Now())
	}
	return times
}

// valuesIn returns the values in topic t of a Log.
func valuesIn(t *testing.T, l *leat.Log) (values []string) {
	c, err := l.NewConsumer(leat.Assign("t"))
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		values = append(values, string(r.Value))
	}
	return values
}

// restoredValues restores a bucket that is not encrypted, and returns the values in topic t.
func restoredValues(t *testing.T, url string, flags ...string) []string {
	dir := filepath.Join(t.TempDir(), "data")
	require.NotZero(t, parse[restoredBackup](t, mustLeat(t, "", append(flags, "backup", "restore", url, dir, "--json")...)).Time)
	b, release, err := serve.OpenBucket("", url, "")
	require.NoError(t, err)
	defer release()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: b, ReadOnly: true}})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	return valuesIn(t, l)
}

func TestServeBucketSettings(t *testing.T) {
	t.Parallel()
	url, _ := newDirBucket(t)
	const node = " --node-id 1 --raft-listen 127.0.0.1:1 --seeds 1=127.0.0.1:1"
	for args, want := range map[string]string{
		"--bucket /mnt/backup":                                                  serve.BucketForms,
		"--bucket file://backup/x":                                              serve.BucketForms,
		"--bucket file:backup":                                                  serve.BucketForms,
		"--bucket https://id:hunter2@host/x":                                    serve.BucketForms,
		"--bucket s3://id:hunter2/x@name":                                       "must not contain credentials",
		"--bucket-interval 5s":                                                  "--bucket-interval requires --bucket",
		"--bucket-key-file k":                                                   "--bucket-key-file requires --bucket",
		"--bucket URL --bucket-key-file=":                                       "must name a file",
		"--bucket URL --bucket-interval 2h":                                     "--bucket-interval = ",
		"--bucket URL --bucket-retention 1h" + node:                             "does not apply to a cluster node",
		"--bucket URL --bucket-read-only" + node:                                "does not apply to a cluster node",
		"--bucket URL --bucket-read-only --bucket-take-over":                    "combined with ReadOnly (--bucket-read-only)",
		"--bucket URL --bucket-key-file " + testenv.File(t, "key", "hunter2\n"): "line 1 is not a key",
	} {
		stderr := failLeat(t, exitUsage, append([]string{"serve", "--check", "--dir", "data"}, strings.Fields(strings.Replace(args, "URL", url, 1))...)...)
		require.Contains(t, stderr, want, args)
		require.NotContains(t, stderr, "hunter2")
	}
	failLeat(t, exitFailed, "serve", "--check", "--dir", "data", "--bucket", url, "--bucket-key-file", "missing")
	mustLeat(t, "", "serve", "--check", "--dir", "data", "--bucket-take-over=false")
	yaml := testenv.File(t, "leat.yaml", "bucket: "+url+"\nbucket-key-file: "+newKeyFile(t, "1")+"\n")
	require.Contains(t, mustLeat(t, "", "serve", "--check", "--dir", "data", "--config", yaml), "bucket-key-file: ")

	kafka := []string{"serve", "--check", "--dir", "data", "--config",
		testenv.File(t, "server.properties", "remote.log.storage.system.enable=true\nlog.local.retention.ms=60000\nlog.local.retention.bytes=-2\n")}
	r := leatIn(t, testContext(t), "", kafka...)
	require.Zero(t, r.status, r.stderr)
	require.Contains(t, r.stdout, `["local.retention.bytes=-2","local.retention.ms=60000"]`)
	require.Contains(t, r.stderr, "tiered storage requires --bucket")
	require.Empty(t, leatIn(t, testContext(t), "", append(kafka, "--bucket", url)...).stderr)
}

func TestServeWithDirectoryBucket(t *testing.T) {
	t.Parallel()
	url, dir := newDirBucket(t)
	require.Contains(t, failLeat(t, exitFailed, "serve", "--listen", "127.0.0.1:0", "--dir", t.TempDir(), "--bucket", url+"/unmounted"), "mount its volume")
	serveAndReplace(t, url)
	identity, err := os.ReadFile(filepath.Join(dir, "identity"))
	require.NoError(t, err)
	require.True(t, strings.HasPrefix(string(identity), bucket.EncryptedMagic))
}

func TestServeWithMinIO(t *testing.T) {
	testenv.SoakOnly(t, "runs MinIO")
	root := miniotest.Start(t)
	url, other := strings.Replace(root, "?", "/shop?", 1), strings.Replace(root, "?", "/moved?", 1)
	key := serveAndReplace(t, url)
	plain, _ := newDirBucket(t)
	mustLeat(t, "", "backup", "copy", url, plain, "--bucket-key-file", key, "--decrypt")
	require.Equal(t, []string{"first", "second"}, restoredValues(t, plain))
	mustLeat(t, "", "backup", "copy", plain, other)
	require.Equal(t, []string{"first", "second"}, restoredValues(t, other))
}

// serveAndReplace runs a server with an encrypted bucket, replaces it by a restore, and returns the key file.
func serveAndReplace(t *testing.T, url string) (key string) {
	key = newKeyFile(t, "1")
	with := func(dir string, args ...string) []string {
		return append([]string{"--dir", dir, "--bucket", url, "--bucket-key-file", key, "--bucket-interval", "10ms"}, args...)
	}
	rejected := func(args ...string) string {
		return failLeat(t, exitUsage, append([]string{"serve", "--listen", "127.0.0.1:0"}, args...)...)
	}
	oldDir, newDir := t.TempDir(), t.TempDir()
	old, r := startServe(t, with(oldDir)...)
	produceOne(t, r.Listen, "t", "first")
	require.Zero(t, old.end(t, syscall.SIGTERM), old.diagnostics())
	require.Contains(t, rejected("--dir", oldDir, "--bucket", url), "hint: --bucket-key-file")
	require.Contains(t, rejected(with(t.TempDir(), "--bucket-key-file", newKeyFile(t, "2"))...), "wrong encryption key")

	old, r = startServe(t, with(oldDir, "--metrics", "127.0.0.1:0")...)
	require.Eventually(t, func() bool {
		return !parse[leat.BackupInfo](t, mustLeat(t, "", "backup", "list", url, "--bucket-key-file", key, "--json")).Closed
	}, time.Minute, 10*time.Millisecond)
	require.Contains(t, rejected(with(t.TempDir())...), "(--bucket-take-over) once. For a copy, set ReadOnly (--bucket-read-only) or")
	require.Contains(t, mustLeat(t, "", "backup", "restore", url, newDir, "--bucket-key-file", key), "--bucket-key-file "+key+" --bucket-take-over")
	successor, s := startServe(t, with(newDir, "--bucket-take-over")...)
	require.EqualValues(t, 1, produceOne(t, s.Listen, "t", "second").Offset)

	leatIn(t, testContext(t), "lost\n", "produce", "t", "--brokers", r.Listen, "--timeout", "1s") // its upload fails
	require.Eventually(t, func() bool {
		status, _ := get(t, http.DefaultClient, strings.TrimSuffix(r.Metrics, "metrics")+"healthz")
		return status != http.StatusOK
	}, time.Minute, 10*time.Millisecond)
	require.Equal(t, exitFailed, old.end(t, syscall.SIGTERM))
	require.Contains(t, old.diagnostics(), "--bucket-take-over")
	require.Contains(t, rejected(with(oldDir)...), "another writer")
	require.Zero(t, successor.end(t, syscall.SIGTERM), successor.diagnostics())
	mustLeat(t, "", "backup", "verify", url, "--bucket-key-file", key)
	return key
}

func TestBackupListRestoreAndVerify(t *testing.T) {
	t.Parallel()
	url, dir := newDirBucket(t)
	require.Contains(t, failLeat(t, exitFailed, "backup", "list", url), "the bucket is empty")
	data, scratch := t.TempDir(), t.TempDir()
	times := appendTo(t, data, leat.DirBucket(dir), "a", "b")
	info := parse[leat.BackupInfo](t, mustLeat(t, "", "backup", "list", url, "--json"))
	require.Contains(t, mustLeat(t, "", "backup", "list", url), exactTime(info.Ranges[0].To))
	require.Contains(t, mustLeat(t, "", "backup", "list", url), "retention: 24h")
	require.Equal(t, []string{"a", "b"}, restoredValues(t, url))
	require.Equal(t, []string{"a"}, restoredValues(t, url, "--time="+exactTime(times[0])))
	require.Contains(t, failLeat(t, exitFailed, "backup", "restore", url, t.TempDir(), "--time", "24h"), "oldest restorable time")
	require.Contains(t, failLeat(t, exitFailed, "backup", "restore", url, data), "not empty")
	failLeat(t, exitUsage, "backup", "restore", url, t.TempDir(), "--time=")

	require.Positive(t, parse[remote.Verified](t, mustLeat(t, "", "backup", "verify", url, "--dir", scratch, "--json")).Snapshots)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "files")))
	require.Contains(t, failLeat(t, exitFailed, "backup", "verify", url, "--dir", scratch), "files/")
	left, err := os.ReadDir(scratch)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestBackupCopyChangesKeys(t *testing.T) {
	t.Parallel()
	var urls []string
	for range 3 {
		url, _ := newDirBucket(t)
		urls = append(urls, url)
	}
	url, dir := newDirBucket(t)
	data, one, two := t.TempDir(), newKeyFile(t, "1"), newKeyFile(t, "2")
	appendTo(t, data, leat.DirBucket(dir), "a")
	mustLeat(t, "", "backup", "copy", url, urls[0], "--to-key-file", one)
	require.Contains(t, failLeat(t, exitFailed, "backup", "copy", urls[0], urls[1]), "source: ")
	mustLeat(t, "", "backup", "copy", urls[0], urls[1], "--bucket-key-file", newKeyFile(t, "21"))
	failLeat(t, exitFailed, "backup", "verify", urls[1], "--bucket-key-file", one)
	mustLeat(t, "", "backup", "copy", urls[1], urls[2], "--bucket-key-file", two, "--decrypt")
	require.Contains(t, failLeat(t, exitFailed, "backup", "copy", url, url), "destination: ")
	require.Contains(t, failLeat(t, exitFailed, "backup", "copy", url, bucket.Location(leat.DirBucket(data))), "use an unused prefix")

	moved, _ := serve.DirectoryOf(urls[2])
	appendTo(t, data, leat.DirBucket(moved), "b") // the writer continues in the copy
	require.Equal(t, []string{"a", "b"}, restoredValues(t, urls[2]))
}

func TestBackupCopyResumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, data, scratch := t.Context(), t.TempDir(), t.TempDir()
		from, other := leattest.NewBucket(), leattest.NewBucket()
		appendTo(t, data, from, "a", "b")
		appendTo(t, t.TempDir(), other, "x")
		names := func(b leat.Bucket) (all []string) {
			for name, err := range b.List(ctx, "") {
				require.NoError(t, err)
				all = append(all, name)
			}
			return all
		}
		copyTo := func(from, to leat.Bucket) error {
			_, err := archive.Copy(ctx, from, to, scratch, func(int64) {})
			return err
		}
		for _, name := range names(from) {
			to := leattest.NewBucket()
			failing := to.Client()
			failing.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if r.Op == "create" && r.Name == name {
					return errors.New("down")
				}
				return nil
			})
			require.ErrorContains(t, copyTo(from, failing), name)
			_, err := leat.DescribeBackup(ctx, to)
			require.ErrorIs(t, err, leat.ErrRemote, "a partial copy is neither empty nor a backup")
			require.ErrorContains(t, copyTo(other, to), "copy of another bucket")
			require.NoError(t, bucket.Put(ctx, to, "snapshots/collected", nil))
			require.NoError(t, copyTo(from, to))
			require.Equal(t, names(from), names(to))
		}

		for i, write := range []func(){
			func() { require.NoError(t, bucket.Put(ctx, from, "files/0", nil)) }, // without a log object
			func() { appendTo(t, data, from, "c") },
		} {
			to := leattest.NewBucket()
			writing := to.Client()
			writing.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if r.Op == "create" && r.Name == "snapshots/0000000001-000000000001" {
					write()
				}
				return nil
			})
			require.ErrorIs(t, copyTo(from, writing), archive.ErrSourceChanged, i)
			require.False(t, slices.Contains(names(to), "identity"))
			require.NoError(t, copyTo(from, to))
			require.Equal(t, names(from), names(to))
		}
		left, err := os.ReadDir(scratch)
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

func TestBackupVerifyFailsForAFrozenBackup(t *testing.T) {
	url, objects := newDirBucket(t)
	dir, b := t.TempDir(), leat.DirBucket(objects)
	appendTo(t, dir, b, "a")
	require.Contains(t, mustLeat(t, "", "backup", "verify", url, "--max-age", "24h"), "has closed")
	fails := func(want string, flags ...string) {
		r := leatIn(t, t.Context(), "", append([]string{"backup", "verify", url}, flags...)...)
		require.Equal(t, 1, r.status)
		require.Contains(t, r.stderr, want)
	}
	fails("its newest state is", "--max-age", "1ns")

	s, err := store.Open(db.Options{Dir: dir})
	require.NoError(t, err)
	identity, err := bucket.Get(t.Context(), b, "identity", 0, bucket.ToEnd, nil)
	require.NoError(t, err)
	var tiersTo struct{ ID string } // a cluster claims a backup only if it has tiered records there
	require.NoError(t, json.NewDecoder(bytes.NewReader(identity)).Decode(&tiersTo))
	_, err = archive.Claim(t.Context(), archive.Options{Bucket: b}, s, dir, "c1", tiersTo.ID)
	require.NoError(t, errors.Join(err, s.Close()))
	fails("has ended")
	mustLeat(t, "", "backup", "verify", url, "--time", "1ns")
}

func TestBackupVerifyDistrustsAFutureTime(t *testing.T) {
	t.Parallel()
	url, objects := newDirBucket(t)
	l, err := leat.Open(t.Context(), leat.Config{Dir: t.TempDir(), Clock: leattest.NewClock(time.Now().AddDate(1, 0, 0)),
		Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(objects)}})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	r := leatIn(t, t.Context(), "", "backup", "verify", url, "--max-age", "1h")
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stderr, "in the future")
}

func TestBackupVerifyAndCopyReportMissingLogObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, dir := newDirBucket(t)
		data, aside := t.TempDir(), filepath.Join(t.TempDir(), "object")
		appendTo(t, data, leat.DirBucket(dir), "a", "b")
		logs, err := filepath.Glob(filepath.Join(dir, "log", "*", "*")) // newest first
		require.NoError(t, err)
		appendTo(t, data, leat.DirBucket(dir), "c")
		copyBucket := func(status int) string {
			to, _ := newDirBucket(t)
			r := leatIn(t, t.Context(), "", "backup", "copy", url, to)
			require.Equal(t, status, r.status, r.stderr)
			return r.stderr
		}
		require.Empty(t, copyBucket(0))
		require.NoError(t, os.RemoveAll(filepath.Join(filepath.Dir(logs[0]), "999999999999")))          // no snapshot needs it
		for _, name := range []string{filepath.Base(logs[0]), filepath.Base(logs[1]), "999999999998"} { // the seal, a gap, the start
			path := filepath.Join(filepath.Dir(logs[0]), name)
			require.NoError(t, os.Rename(path, aside))
			require.Contains(t, failLeat(t, exitFailed, "backup", "verify", url), name)
			require.Contains(t, copyBucket(exitFailed), name)
			require.NoError(t, os.Rename(aside, path))
		}
	})
}

func TestBackupCopyOfDamagedSourceFails(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string) error{
		"missing":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 10) },
	} {
		from, dir := newDirBucket(t)
		to, copied := newDirBucket(t)
		appendTo(t, t.TempDir(), leat.DirBucket(dir), "a")
		manifests, err := filepath.Glob(filepath.Join(dir, "files", "*", "MANIFEST-*"))
		require.NoError(t, err)
		require.NoError(t, damage(manifests[0]))
		r := leatIn(t, t.Context(), "", "backup", "copy", from, to)
		require.Equal(t, exitFailed, r.status, name)
		require.Contains(t, r.stderr, filepath.Base(manifests[0]), name)
		require.FileExists(t, filepath.Join(copied, "identity"), "the rest is copied")
	}
}

func TestBackupCopyChecksEarlierTimes(t *testing.T) {
	t.Parallel()
	from, dir := newDirBucket(t)
	data := t.TempDir()
	appendTo(t, data, leat.DirBucket(dir), "a")
	logs, err := filepath.Glob(filepath.Join(dir, "log", "*", "*")) // newest first
	require.NoError(t, err)
	manifests, err := filepath.Glob(filepath.Join(dir, "files", "*", "MANIFEST-*"))
	require.NoError(t, err)
	appendTo(t, data, leat.DirBucket(dir), "b")
	// copyWith copies the bucket with a flipped bit in the last byte of an object.
	copyWith := func(path string) (r result, to string) {
		good, err := os.ReadFile(path)
		require.NoError(t, err)
		bad := slices.Clone(good)
		bad[len(bad)-1] ^= 1
		require.NoError(t, os.WriteFile(path, bad, 0o600))
		to, _ = newDirBucket(t)
		r = leatIn(t, t.Context(), "", "backup", "copy", from, to)
		require.NoError(t, os.WriteFile(path, good, 0o600))
		return r, to
	}
	size := func(path string) int64 {
		info, err := os.Stat(path)
		require.NoError(t, err)
		return info.Size()
	}
	withCommits := slices.MaxFunc(logs, func(a, b string) int { return cmp.Compare(size(a), size(b)) })
	segment := filepath.Join(dir, segments.Name(1, layout.Segment{End: 1, Hash: xxhash.Sum64String("records")}))
	require.NoError(t, os.MkdirAll(filepath.Dir(segment), 0o700))
	require.NoError(t, os.WriteFile(segment, []byte("records"), 0o600))

	for _, path := range []string{withCommits, logs[0], manifests[0], segment} {
		r, to := copyWith(path)
		require.Equal(t, exitFailed, r.status, path)
		require.Contains(t, r.stderr, filepath.Base(path)+": object is corrupt")
		if path != segment {
			require.Contains(t, failLeat(t, exitFailed, "backup", "verify", to), filepath.Base(path))
		}
	}
	unused := filepath.Join(filepath.Dir(manifests[0]), "000099.sst-1-00000000") // no snapshot needs it
	require.NoError(t, os.WriteFile(unused, []byte("x"), 0o600))
	r, _ := copyWith(unused)
	require.Zero(t, r.status, r.stderr)
}
