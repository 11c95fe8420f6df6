package remote

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
)

func TestAccidentalSecondWriterIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		production := newMachine(t, b, "production").start()
		production.write(1, 100)
		time.Sleep(time.Hour)
		err := newMachine(t, b, "laptop").open()
		require.ErrorIs(t, err, leat.ErrFenced)
		require.ErrorContains(t, err, `"production"`)
		require.ErrorContains(t, err, "TakeOver")

		restored := newMachine(t, b, "laptop")
		require.NoError(t, restored.restore(time.Time{}))
		require.ErrorIs(t, restored.open(), leat.ErrFenced)

		require.NoError(t, production.Checkpoint(t.Context(), "checkpoint"))
		checkpoint := newMachine(t, b, "production")
		checkpoint.disk, checkpoint.config.Dir = production.disk, "checkpoint"
		require.ErrorIs(t, checkpoint.open(), leat.ErrFenced)

		var busy sync.WaitGroup
		busy.Go(func() {
			for range 10 {
				production.write(1, 100)
				time.Sleep(time.Second)
			}
		})
		time.Sleep(time.Second / 2)
		twin := newMachine(t, b, "production")
		require.ErrorContains(t, twin.open(), "it is running")
		busy.Wait()
		require.Equal(t, production.write(1, 100), restoredEnd(t, b, time.Time{}))

		production.stop()
		require.EqualValues(t, 12, newMachine(t, b, "successor").start().end("s"), "a closed writer needs no TakeOver")
	})
}

func TestTakeOverFencesTheWriter(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old := newMachine(t, b, "old").start()
		confirmed := old.write(5, 3000)
		time.Sleep(2 * time.Hour)
		next := newMachine(t, b, "next")
		next.remote.TakeOver, next.remote.Retention = true, time.Minute
		old.bucket.SetFault(down)
		require.Equal(t, confirmed, next.start().end("s"))
		for range 3 { // collects all that the old writer has written, except its seal
			next.write(1, 100)
			time.Sleep(2 * time.Minute)
		}
		old.bucket.SetFault(nil)
		fill(t, old.Log, "s", 1, 200)
		err := old.WaitBackup(t.Context())
		require.ErrorIs(t, err, leat.ErrFenced)
		require.ErrorContains(t, err, `"next"`)
		err = old.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "s"}) })
		require.ErrorIs(t, err, leat.ErrFenced)
		require.ErrorIs(t, err, leat.ErrStorageFailed)
		require.True(t, old.Metrics().Remote.Fenced)
		require.Equal(t, next.write(1, 100), restoredEnd(t, b, time.Time{}))

		// The takeover was a mistake, and is undone.
		next.stop()
		old.kill()
		require.ErrorIs(t, old.open(), leat.ErrFenced)
		old.remote.TakeOver = true
		require.Equal(t, confirmed+2, old.start().write(1, 100))
		require.Equal(t, confirmed+2, restoredEnd(t, b, time.Time{}))
	})
}

func TestDirectoryLearnsOfItsSuccessorLate(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old := newMachine(t, b, "old").start()
		old.write(1, 100)
		old.stop()
		next := newMachine(t, b, "next").start()
		next.write(1, 100)
		old.bucket.SetFault(down)
		old.start().bucket.SetFault(nil)
		require.ErrorIs(t, old.WaitBackup(t.Context()), leat.ErrFenced)
		require.Equal(t, next.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

func TestStaleCopyOfTheDirectoryIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		saved := m.disk.Save()
		m.write(1, 100)
		m.kill()
		m.disk.Restore(saved)
		require.ErrorContains(t, m.open(), "an older copy")
	})
}

func TestRacingWritersLeaveOne(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		first := newMachine(t, b, "first").start()
		first.write(1, 100)
		for round := range 3 {
			var all sync.WaitGroup
			machines := make([]*machine, 4)
			for i := range machines {
				m := newMachine(t, b, "racer")
				machines[i], m.remote.TakeOver = m, true
				m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
					time.Sleep(time.Duration(i*round) * time.Millisecond)
					return nil
				})
				all.Go(func() { _ = m.open() }) // may lose the race
			}
			all.Wait()
			writers := 0
			for _, m := range machines {
				if m.Log != nil && m.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "other"}) }) == nil && m.WaitBackup(t.Context()) == nil {
					writers++
				}
				m.kill()
			}
			require.LessOrEqual(t, writers, 1)
			require.EqualValues(t, 1, restoredEnd(t, b, time.Time{}))
		}
	})
}

// overwriting is a store that ignores conditional writes.
type overwriting struct{ leat.Bucket }

func (o overwriting) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return errors.Join(o.Delete(ctx, name), o.Bucket.Create(ctx, name, r, size))
}

func TestMisconfiguredBucketIsNotEmpty(t *testing.T) {
	key := func(c byte) []byte { return bytes.Repeat([]byte{c}, 32) }
	encrypted := func(b leat.Bucket, keys ...[]byte) leat.Bucket {
		b, err := leat.EncryptedBucket(b, keys...)
		require.NoError(t, err)
		return b
	}
	failing := func(op string, err error) func(*machine) {
		return func(m *machine) {
			m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if strings.Contains(op, r.Op) {
					return err
				}
				return nil
			})
		}
	}
	for name, c := range map[string]struct {
		change func(m *machine)
		want   string
	}{
		"down":           {failing("read list", errDown), "the bucket is down"},
		"listing denied": {failing("list", fs.ErrPermission), "permission denied"},
		"no bucket":      {failing("read list", bucket.ErrNoBucket), "does not exist"},
		"no key":         {func(m *machine) { m.remote.Bucket = m.bucket }, "configure its key"},
		"wrong key":      {func(m *machine) { m.remote.Bucket = encrypted(m.bucket, key(2)) }, "wrong encryption key"},
		"no identity or log": {func(m *machine) {
			for _, name := range append(names(m.t, m.bucket, "log/"), "identity") {
				damage(m.t, m.bucket, name, true)
			}
		}, `no object "identity"`},
		"no log": {func(m *machine) {
			for _, name := range names(m.t, m.bucket, "log/") {
				damage(m.t, m.bucket, name, true)
			}
		}, "below log/ are missing"},
		"no snapshot": {func(m *machine) { damage(m.t, m.bucket, names(m.t, m.bucket, "snapshots/")[0], true) }, "snapshots/"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				first := newMachine(t, b, "a")
				first.remote.Bucket = encrypted(first.bucket, key(1))
				first.start().write(1, 100)
				first.stop()
				m := newMachine(t, b, "a")
				m.remote.Bucket = encrypted(m.bucket, key(1))
				c.change(m)
				objects := names(t, b, "")
				err := m.open()
				require.ErrorIs(t, err, leat.ErrRemote)
				require.ErrorContains(t, err, c.want)
				require.Equal(t, objects, names(t, b, ""))
			})
		})
	}
	t.Run("key rotation", func(t *testing.T) {
		bubble(t, func(t *testing.T, b *leattest.Bucket) {
			for i, keys := range [][][]byte{{key(1)}, {key(2), key(1)}, {key(3), key(2), key(1)}} {
				m := newMachine(t, b, "a")
				m.remote.Bucket = encrypted(m.bucket, keys...)
				require.EqualValues(t, i+1, m.start().write(1, 3000))
				m.stop()
			}
			for _, name := range names(t, b, "") {
				data, err := bucket.Get(t.Context(), b, name, 0, bucket.ToEnd, nil)
				require.NoError(t, err)
				require.True(t, bytes.HasPrefix(data, []byte(bucket.EncryptedMagic)), name)
			}
		})
	})
}

func TestUnusableBucketFailsOpen(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, leattest.NewBucket(), "a")
		m.remote.Bucket = overwriting{m.bucket}
		require.ErrorContains(t, m.open(), "conditional writes")

		newMachine(t, b, "owner").start().write(1, 100)
		m = newMachine(t, leattest.NewBucket(), "a").start()
		m.write(1, 100)
		m.stop()
		m.remote.Bucket, m.remote.TakeOver = b, true
		require.ErrorContains(t, m.open(), "the backup of another Log")

		empty := leattest.NewBucket()
		m.remote.Bucket, m.remote.TakeOver = empty, false
		require.ErrorContains(t, m.open(), "has been backed up before")
		m.remote.TakeOver = true
		require.Equal(t, m.start().write(1, 100), restoredEnd(t, empty, time.Time{}))
		m.stop()
	})
}

func TestBucketInsideTheDataDirectoryIsRejected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	open := func(bucket string) error {
		require.NoError(t, os.MkdirAll(bucket, 0o700))
		l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(bucket)}})
		if err == nil {
			err = l.Close()
		}
		return err
	}
	require.NoError(t, open(dir+"-backup"))
	for _, inside := range []string{dir, filepath.Join(dir, "backup")} {
		err := open(inside)
		require.ErrorAs(t, err, new(*leat.ConfigError))
		require.ErrorContains(t, err, "inside the data directory")
	}
}

func TestOpenAwaitsALongSilence(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, twin, next := keeper(t, b), keeper(t, b), keeper(t, b)
		m.remote.Interval = time.Minute
		m.start().write(1, 100)
		require.NoError(t, twin.restore(time.Time{}))
		wait := m.keepWriting(1, time.Minute, m.kill)
		err := twin.open()
		wait()
		require.ErrorIs(t, err, leat.ErrFenced)

		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second+time.Millisecond)
		defer cancel()
		seam.Of(&next.config).FS = next.disk.FS()
		_, err = leat.Open(ctx, next.config)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "1m2s of silence")

		require.NoError(t, next.restore(time.Time{}))
		end := fill(t, next.start().Log, "s", 1, 100)
		next.stop()
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}
