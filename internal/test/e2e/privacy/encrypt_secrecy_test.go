package privacy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// useEverything stores the secret through each feature.
func useEverything(t *testing.T, l *leat.Log, n int) int {
	ctx := t.Context()
	n = produceSecret(t, l, produceSecret(t, l, n, 150, 4), 4, 100) // enough to recycle a write-ahead log
	rows, err := leat.OpenTable(ctx, l, secret+"-table", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		return errors.Join(rows.PutTx(tx, secret, secret), rows.PutTx(tx, "b", secret))
	}))
	require.NoError(t, rows.Delete(ctx, "b"))

	working, stop := context.WithCancel(ctx)
	defer stop()
	err = l.Work(working, secret+"-queue", []string{topic}, func(context.Context, *leat.Job) error {
		stop()
		return errors.New(secret)
	})
	require.ErrorIs(t, err, context.Canceled)
	_, err = l.Erase(ctx, nil)
	require.NoError(t, err)
	return n
}

func TestStandaloneWritesNoSecret(t *testing.T) {
	run := func(t *testing.T, keys func(...byte) leat.KeySource) *observer {
		o, disk := newObserver(), faultdisk.New(1)
		remote := &leat.RemoteConfig{Bucket: leattest.NewBucket(), AllowUnencrypted: true}
		config := func(dir string, keys leat.KeySource, remote *leat.RemoteConfig) leat.Config {
			cfg := leat.Config{Dir: dir, Encryption: keys, Remote: remote, MemTableBytes: 1 << 20}
			seam.Of(&cfg).FS = o.watch(disk.FS())
			return cfg
		}
		l := open(t, config("data", keys(1), remote))
		atCheckpoint := useEverything(t, l, 0)
		require.NoError(t, l.Checkpoint(t.Context(), "checkpoint"))
		n := produceSecret(t, l, atCheckpoint, 2, 100)
		require.NoError(t, l.Close())
		require.Equal(t, atCheckpoint, countIn(t, config("checkpoint", keys(1), nil)))
		require.Equal(t, n, countIn(t, config("restored", keys(2), remote)))

		// The disk goes back to a snapshot twice, and the Log writes something else each time.
		snapshot := disk.Save()
		for perBatch := range 2 {
			disk.Restore(snapshot)
			l = open(t, config("data", keys(3, 1), nil))
			produceSecret(t, l, n, 3, 1+perBatch*99)
			disk.Crash(50)
			_ = l.Close() // of a dead process
		}

		values, err := disk.Files("data", ".values")
		require.NoError(t, err)
		require.NoError(t, disk.FlipAt(values[0], 1000))
		report, err := leat.Salvage(t.Context(), config("data", keys(3), nil), leat.SalvageConfig{Execute: true})
		require.NoError(t, err)
		require.Len(t, report.Records, 1)
		return o
	}
	synctest.Test(t, func(t *testing.T) {
		run(t, keys).requireSecrecy(t, `^data/N\.log`, `^recycled`, `\.sst`, `\.blob`, `\.values`, `MANIFEST`, `checkpoint.*DEFAULTS`,
			`restore\.unfinished/values`, `salvage\.unfinished`)
		require.NotEmpty(t, run(t, func(...byte) leat.KeySource { return nil }).leaks, "the observer misses plaintext")
	})
}

func TestClusterWritesNoSecret(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		o, ctx := newObserver(), t.Context()
		nodeKeys := map[int]leat.KeySource{1: keys(1), 2: keys(1), 3: keys(3)}
		c := simcluster.New(t, 3, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
			cfg.Encryption, cfg.AutoCreateTopics, cfg.MemTableBytes, cfg.Logger = nodeKeys[id], true, 1<<20, slog.New(slog.DiscardHandler)
			seam.Of(cfg).FS, seam.Of(cfg).RaftLogEntries = o.watch(seam.Of(cfg).FS), 16
			cfg.Groups.OffsetsPartitions = 1
			cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, ShardsPerFactor: 1}
		}}})
		c.Start(1, 2, 3)
		n := useEverything(t, c.Node(1), 0)
		c.Stop(3)
		for i := range 40 { // node 3 falls behind a snapshot of the metadata, and one of the records
			_, err := c.Node(1).CreateTopic(ctx, fmt.Sprint(topic, i), leat.TopicConfig{Partitions: 1, ReplicationFactor: 1})
			require.NoError(t, err)
		}
		c.Wipe(3)
		nodeKeys[3] = keys(4)
		c.Start(3)
		require.Eventually(t, func() bool { return c.Node(3).Metrics().Cluster.SnapshotBytesReceived > int64(n*len(value(0))) }, time.Minute, 100*time.Millisecond)

		require.NoError(t, c.Node(1).Checkpoint(ctx, "/backup"))
		n = produceSecret(t, c.Node(1), n, 1, 100)
		nodeKeys[1] = keys(2, 1)
		c.Restart(1)
		require.NoError(t, c.Node(1).Checkpoint(ctx, "/backup"), "an update, which rotates the backup's key too")
		backup := leat.Config{Dir: "/backup", Encryption: keys(2), ReadOnly: true}
		seam.Of(&backup).FS = c.Disk(1).FS()
		require.Equal(t, n, countIn(t, backup))

		c.Wipe(2)
		c.Wipe(3)
		c.Stop(1)
		cfg, what := c.PowerOn(1), replication.RecoverConfig{Lost: []uint64{2, 3}, Execute: true}
		cfg.Encryption = nil
		_, err := replication.Recover(ctx, cfg, what)
		require.ErrorIs(t, err, leat.ErrEncryptionKey)
		cfg.Encryption = keys(2)
		_, err = replication.Recover(ctx, cfg, what)
		require.NoError(t, err)
		require.Equal(t, n, countIn(t, cfg))
		o.requireSecrecy(t, `/raft/.*\.gbsnap`, `/staged/.*\.sst`, `/backup\.unfinished/`, `before-recover`)
	})
}

// An interrupted restore is resumed from a snapshot of its disk, once with an intact bucket and once with a bucket that returns
// other bytes at first. Both attempts add to the same partial files.
func TestResumedRestoreReusesNoKeyStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		l := open(t, leat.Config{InMemory: true, Remote: &leat.RemoteConfig{Bucket: b}})
		n := produceSecret(t, l, 0, 10, 100)
		require.NoError(t, l.Close())
		l = open(t, leat.Config{InMemory: true, Remote: &leat.RemoteConfig{Bucket: b}}) // its snapshot has those records
		for range 80 {
			n = produceSecret(t, l, n, 1, 1)
			require.NoError(t, l.WaitBackup(t.Context()))
		}
		require.NoError(t, l.Close())

		for name, interrupts := range map[string]func(archive.Progress) bool{
			"files": func(p archive.Progress) bool { return p.Bytes > p.TotalBytes/3 },
			"log":   func(p archive.Progress) bool { return p.LogObjects > 10 },
		} {
			o, disk := newObserver(), faultdisk.New(1)
			restore := func(ctx context.Context, b leat.Bucket, keys [][]byte, progress func(archive.Progress)) error {
				return archive.Restore(ctx, b, archive.Target{FS: o.watch(disk.FS()), Dir: "data", Keys: keys, Progress: progress}, time.Time{})
			}
			ctx, cancel := context.WithCancel(t.Context())
			require.ErrorIs(t, restore(ctx, b, [][]byte{key(1)}, func(p archive.Progress) {
				if interrupts(p) {
					cancel()
				}
			}), context.Canceled, name)
			cancel()
			snapshot, quiet := disk.Save(), func(archive.Progress) {}
			require.ErrorIs(t, restore(t.Context(), b, nil, quiet), leat.ErrEncryptionKey)
			require.ErrorIs(t, restore(t.Context(), b, [][]byte{key(2)}, quiet), leat.ErrEncryptionKey)
			for _, from := range []leat.Bucket{b, &garbling{Bucket: b}} {
				disk.Restore(snapshot)
				require.NoError(t, restore(t.Context(), from, [][]byte{key(1)}, quiet), name)
				cfg := leat.Config{Dir: "data", Encryption: keys(1), ReadOnly: true}
				seam.Of(&cfg).FS = disk.FS()
				require.Equal(t, n, countIn(t, cfg), name)
			}
			o.requireSecrecy(t, `downloaded`, `(values|downloaded)\.new$`)
		}
	})
}

// On a real disk, files are also truncated and preallocated, and a directory can be relative.
func TestRealDirectory(t *testing.T) {
	root, ctx := t.TempDir(), t.Context()
	t.Chdir(root)
	require.NoError(t, os.Mkdir("bucket", 0o700))
	b, err := leat.EncryptedBucket(leat.DirBucket("bucket"), key(9))
	require.NoError(t, err)
	l := open(t, leat.Config{Dir: "data", Encryption: keys(1), MemTableBytes: 1 << 20, Remote: &leat.RemoteConfig{Bucket: b}})
	t.Chdir(t.TempDir())
	n := produceSecret(t, l, produceSecret(t, l, 0, 3, 100), 30, 1)
	t.Chdir(root)
	require.NoError(t, l.Checkpoint(ctx, "checkpoint"))
	require.NoError(t, l.Close())
	require.NoError(t, leat.Restore(ctx, b, "restored", time.Time{}, leat.WithRestoreEncryption(keys(2))))

	// A copy of an open directory is what a killed process leaves: the write-ahead log ends with zeros that are not encrypted.
	l = open(t, leat.Config{Dir: "killed", Encryption: keys(1)})
	produceSecret(t, l, 0, 30, 1)
	require.NoError(t, os.CopyFS("copy", os.DirFS("killed")))
	require.NoError(t, l.Close())

	require.Empty(t, readable(t, root))
	require.Equal(t, 30, countIn(t, leat.Config{Dir: "copy", Encryption: keys(1), ReadOnly: true}))
	require.Equal(t, 30, countIn(t, leat.Config{Dir: "copy", Encryption: keys(1)}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: "data", Encryption: keys(1)}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: "checkpoint", Encryption: keys(1)}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: "restored", Encryption: keys(2)}))
}

func TestUnencryptedBucketNeedsConsent(t *testing.T) {
	cfg := leat.Config{Dir: filepath.Join(t.TempDir(), "data"), Encryption: keys(1), Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir())}}
	_, err := leat.Open(t.Context(), cfg)
	require.ErrorAs(t, err, new(*leat.ConfigError))
	require.ErrorContains(t, err, "AllowUnencrypted")
	require.NoDirExists(t, cfg.Dir)
	cfg.Remote.AllowUnencrypted = true
	require.NoError(t, open(t, cfg).Close())
}

func TestProgramsOwnLogFileIsKept(t *testing.T) {
	dir, _ := filled(t, keys(1))
	path := filepath.Join(dir, "002612.log")
	require.NoError(t, os.WriteFile(path, []byte("a line of the program's own log\n"), 0o600))
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir, Encryption: keys(1)})
	require.ErrorIs(t, err, os.ErrExist)
	require.FileExists(t, path)
}
