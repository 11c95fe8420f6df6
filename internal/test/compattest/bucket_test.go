package compattest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// bucketKeys has the key of each stored bucket, or nil if it is not encrypted.
var bucketKeys = map[string][]byte{"plain": nil, "encrypted": []byte("a public key for a stored bucket")}

const (
	// The subdirectories of a bucket's archive: the objects, and the writer's directory.
	objectsDir, writerDir = "bucket", "dir"
	writerName            = "writer"
	tieredTopic           = "tiered"
	accountsTable         = "accounts"
)

// TestRestoreReleaseBuckets restores the buckets written by each release.
func TestRestoreReleaseBuckets(t *testing.T) {
	testenv.Sequential(t)
	archives, err := filepath.Glob("testdata/*/buckets/*.tar.zst")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		name := strings.TrimSuffix(archive, ".tar.zst")
		t.Run(filepath.ToSlash(strings.TrimPrefix(name, "testdata"+string(filepath.Separator))), func(t *testing.T) {
			testenv.GateRuns(t, "08a06da/buckets/plain", "08a06da/buckets/encrypted", "cf791dd/buckets/plain", "cf791dd/buckets/encrypted")
			checkBucket(t, name)
		})
	}
}

// TestBucketOfThisBuild checks a bucket that this build would write for a release.
func TestBucketOfThisBuild(t *testing.T) {
	testenv.Sequential(t)
	name := filepath.Join(t.TempDir(), "plain")
	writeBucket(t, name)
	checkBucket(t, name)
}

// checkBucket opens a stored bucket in each way that a later release may.
func checkBucket(t *testing.T, name string) {
	run := func(test, suffix string, f func(t *testing.T, root string, a dirInfo, want contents)) {
		t.Run(test, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, want := readContents(t, name+suffix)
				root := unpack(t, name+".tar.zst")
				a.remote = remoteOf(t, root, name)
				f(t, root, a, want)
			})
		})
	}
	run("earlier time", ".earlier.jsonl.zst", func(t *testing.T, _ string, a dirInfo, want contents) {
		info, err := leat.DescribeBackup(t.Context(), a.remote.Bucket)
		require.NoError(t, err)
		require.Equal(t, writerName, info.Writer)
		require.False(t, a.Written.Before(info.Ranges[0].From) || a.Written.After(info.Ranges[0].To), "%v is not in %+v", a.Written, info)
		dir := t.TempDir()
		require.NoError(t, leat.Restore(t.Context(), a.remote.Bucket, dir, a.Written))
		a.remote.ReadOnly = true
		checkRestored(t, openAll(t, dir, a)[0], want)
	})
	// The Log continues the backup, so the last restore needs objects of both releases.
	resume := func(t *testing.T, dir string, a dirInfo, want contents) {
		logs := openAll(t, dir, a)
		checkRestored(t, logs[0], want)
		writeMore(t, logs[0])
		want = contentsOf(t, logs[0])
		closeAll(t, logs)
		a.remote.ReadOnly = true
		l := openAll(t, t.TempDir(), a)[0]
		checkRestored(t, l, want)
		checkQueue(t, l)
	}
	run("empty directory", ".jsonl.zst", func(t *testing.T, _ string, a dirInfo, want contents) { resume(t, t.TempDir(), a, want) })
	run("writer's directory", ".jsonl.zst", func(t *testing.T, root string, a dirInfo, want contents) {
		resume(t, filepath.Join(root, writerDir), a, want)
	})
}

func remoteOf(t *testing.T, root, name string) *leat.RemoteConfig {
	b := leat.DirBucket(filepath.Join(root, objectsDir))
	if key := bucketKeys[filepath.Base(name)]; key != nil {
		var err error
		b, err = leat.EncryptedBucket(b, key)
		require.NoError(t, err)
	}
	return &leat.RemoteConfig{Bucket: b, Name: writerName}
}

// checkRestored compares a Log's contents, some of which must come from segments, and its table with the table's records.
func checkRestored(t *testing.T, l *leat.Log, want contents) {
	t.Helper()
	compare(t, want, contentsOf(t, l))
	require.NotZero(t, l.Metrics().Remote.DownloadedBytes)

	wantRows, rows := make(map[string]string), make(map[string]string)
	_, _, records := readPartition(t.Context(), t, l, accountsTable, 0)
	for _, r := range records {
		if delete(wantRows, *r.Key); r.Value != nil {
			wantRows[*r.Key] = *r.Value
		}
	}
	table, err := l.Table(t.Context(), accountsTable)
	require.NoError(t, err)
	for r, err := range table.Scan(t.Context(), leat.KeyRange{}) {
		require.NoError(t, err)
		rows[*text(r.Key)] = *text(r.Value)
	}
	require.Equal(t, wantRows, rows)
}

// writeBucket writes the files of a bucket. Its first epoch is closed, and kill -9 has ended the second. In both, records
// are written and tiered after the snapshot, so that a restore has to replay them.
func writeBucket(t *testing.T, name string) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		require.NoError(t, os.Mkdir(filepath.Join(root, objectsDir), 0o755))
		a := dirInfo{remote: remoteOf(t, root, name), valueLogBytes: 1 << 10}
		open := func() *leat.Log {
			a.Written = time.Now().UTC()
			l := openAll(t, filepath.Join(root, writerDir), a)[0]
			require.NoError(t, l.WaitBackup(t.Context())) // for the snapshot
			return l
		}
		record := func(l *leat.Log, suffix string) {
			want := contentsOf(t, l)
			require.NoError(t, l.WaitBackup(t.Context()))
			time.Sleep(time.Second)
			a.Written = time.Now().UTC()
			writeContents(t, name+suffix, a, want)
			time.Sleep(time.Second)
		}

		l := open()
		for topic, cfg := range map[string]leat.TopicConfig{
			tieredTopic:   {Partitions: 1, Retention: leat.Forever, RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second},
			accountsTable: {Partitions: 1, CleanupPolicy: leat.Compact, Table: true},
		} {
			_, err := l.CreateTopic(t.Context(), topic, cfg)
			require.NoError(t, err)
		}
		fillRound(t, l, 0)
		record(l, ".earlier.jsonl.zst")
		fillRound(t, l, 1)
		require.NoError(t, l.Close())

		l = open()
		fillRound(t, l, 2)
		fillQueue(t, l)
		record(l, ".jsonl.zst")
		synctest.Wait() // no file is changing
		pack(t, name+".tar.zst", root)
	})
}

// fillRound writes small and large batches, tiers them, and writes more that stay on disk. It also changes rows and a
// group's offset.
func fillRound(t *testing.T, l *leat.Log, round int) {
	ctx := t.Context()
	write := func(i int) {
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			value := fmt.Appendf(bytes.Repeat([]byte{'a' + byte(i)}, i%2*1500), "%d of round %d", i, round)
			row := leat.Record{Topic: accountsTable, Key: fmt.Appendf(nil, "k%d", round+i), Value: fmt.Append(nil, round, i)}
			if i == 0 {
				row.Value = nil
			}
			return tx.Produce(leat.Record{Topic: tieredTopic, Value: value, Headers: []leat.Header{{Key: "n", Value: fmt.Append(nil, i)}}}, row)
		}))
	}
	for i := range 4 {
		write(i)
	}
	time.Sleep(3 * time.Second)
	topic, err := l.Topic(ctx, tieredTopic)
	require.NoError(t, err)
	_, err = topic.ApplyRetention(ctx)
	require.NoError(t, err)
	write(4)
	write(5)
	require.NoError(t, l.SetGroupOffsets(ctx, "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{
		{Topic: tieredTopic}: {Offset: leat.Offset(1 + round), Metadata: fmt.Sprint("round ", round)},
	}))
}
