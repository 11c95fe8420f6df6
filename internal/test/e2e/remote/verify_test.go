package remote

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// unreadable fails the reads of some objects, as an archive storage class does.
func unreadable(err error, names ...string) func(context.Context, leattest.BucketRequest) error {
	return func(_ context.Context, r leattest.BucketRequest) error {
		if r.Op == faultbucket.Read && slices.Contains(names, r.Name) {
			return err
		}
		return nil
	}
}

// restoreAsWriter returns the end of the topic "s" in the newest state, with the machine's keys and faults.
func (m *machine) restoreAsWriter() leat.Offset {
	m.t.Helper()
	c := newMachine(m.t, m.bucket, "copy")
	c.remote.Bucket, c.remote.ReadOnly = m.remote.Bucket, true
	defer c.start().stop()
	return c.end("s")
}

func TestIdleWriterRepairsItsBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		end := m.write(3, 3000)
		time.Sleep(90 * time.Minute)
		for _, prefix := range []string{"files/", "snapshots/", "log/"} {
			for _, fault := range []error{fs.ErrNotExist, leat.ErrCorrupt, fs.ErrPermission, errors.New("frozen")} {
				if all := names(t, b, prefix); fault == fs.ErrNotExist || fault == leat.ErrCorrupt {
					for _, name := range all {
						damage(t, b, name, fault == fs.ErrNotExist)
					}
				} else {
					m.bucket.SetFault(unreadable(fault, all...))
				}
				before := m.Metrics().Remote.BackupErrors
				time.Sleep(65 * time.Minute)
				require.Equal(t, end, m.restoreAsWriter(), "%s: %v", prefix, fault)
				require.Greater(t, m.Metrics().Remote.BackupErrors, before)
				require.NoError(t, m.WaitBackup(t.Context()))
				m.bucket.SetFault(nil)
			}
		}
	})
}

func TestStartReplacesFilesOfARetiredKey(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = 2 * time.Hour
		start := func(ids ...byte) {
			var keys [][]byte
			for _, id := range ids {
				keys = append(keys, bytes.Repeat([]byte{id}, 32))
			}
			var err error
			m.remote.Bucket, err = leat.EncryptedBucket(m.bucket, keys...)
			require.NoError(t, err)
			m.start()
		}
		for _, keys := range [][]byte{{1}, {2, 1}, {3, 2, 1}} {
			start(keys...)
			m.write(3, 3000)
			m.stop()
		}
		start(3, 1)
		require.Equal(t, m.write(1, 100), m.restoreAsWriter())
		time.Sleep(5 * time.Hour)
		require.Len(t, names(t, b, "snapshots/"), 1, "unreadable manifests expire too")
		require.Empty(t, m.Alerts())

		m.stop()
		copied := leattest.NewBucket()
		_, err := archive.Copy(t.Context(), m.remote.Bucket, copied, t.TempDir(), func(int64) {})
		require.NoError(t, err, "the seal of an expired epoch stays unreadable")
		require.EqualValues(t, 10, restoredEnd(t, copied, time.Time{}))
	})
}

func TestDamageIsReportedUntilItIsRepaired(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = 2 * time.Hour
		m.start().write(1, 100)
		end := m.write(3, 3000)
		time.Sleep(90 * time.Minute)
		files, manifests := names(t, b, "files/"), names(t, b, "snapshots/")
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Read && strings.HasPrefix(r.Name, "files/") {
				return fs.ErrPermission
			}
			return nil
		})
		time.Sleep(3 * time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, m.WaitBackup(ctx), leat.ErrRemote)
		require.Greater(t, m.Metrics().Remote.BackupLag, 3*time.Hour)
		require.Zero(t, m.Metrics().Remote.Restorable)
		require.Contains(t, strings.Join(m.Alerts(), "\n"), "cannot be restored")
		require.Equal(t, manifests, names(t, b, "snapshots/"), "no newer snapshot is verified")
		require.Subset(t, names(t, b, "files/"), files)
		require.Less(t, len(names(t, b, "files/")), 2*len(files), "failed repairs must not accumulate")

		m.bucket.SetFault(nil)
		require.NoError(t, m.WaitBackup(t.Context()))
		require.Equal(t, end, m.restoreAsWriter())
		require.Zero(t, m.Metrics().Remote.BackupLag)
	})
}

func TestUnreadableSegmentFailsWaitBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 10, 3000)
		name := names(t, b, "segments/")[0]
		repair := damage(t, b, name, false)
		time.Sleep(4 * time.Hour)
		require.ErrorContains(t, m.WaitBackup(t.Context()), name)
		require.Contains(t, strings.Join(m.Alerts(), "\n"), name)
		require.NotZero(t, m.Metrics().Remote.BackupLag)
		require.ErrorContains(t, m.Close(), name)

		m.disk.Wipe()
		require.ErrorContains(t, m.start().WaitBackup(t.Context()), name, "a successor knows it at once")
		repair()
		time.Sleep(time.Minute)
		require.NoError(t, m.WaitBackup(t.Context()))

		damage(t, b, name, true)
		time.Sleep(61 * time.Minute)
		require.ErrorIs(t, m.WaitBackup(t.Context()), leat.ErrRemote)
		p, err := fixture.Topic(t, m.Log, "s").Partition(0)
		require.NoError(t, err)
		require.NoError(t, p.DeleteRecords(t.Context(), end))
		time.Sleep(10 * time.Minute)
		require.NoError(t, m.WaitBackup(t.Context()), "the loss is accepted")
	})
}

func TestOutageIsNotDamage(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(3, 3000)
		time.Sleep(90 * time.Minute)
		var writes atomic.Int64
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Read {
				return fs.ErrPermission
			} else if r.Op != faultbucket.List {
				writes.Add(1)
			}
			return nil
		})
		time.Sleep(time.Hour)
		require.NotEmpty(t, m.Alerts())
		m.bucket.SetFault(nil)
		time.Sleep(2 * time.Minute)
		require.Empty(t, m.Alerts())
		require.Zero(t, writes.Load())
	})
}

func TestIdleWriterNoticesItsSuccessor(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, next := keeper(t, b).start(), keeper(t, b)
		time.Sleep(90 * time.Minute)
		next.remote.TakeOver = true
		next.start()
		time.Sleep(time.Hour)
		require.True(t, m.Metrics().Remote.Fenced)
	})
}

// freeze fails the reads of the objects with a prefix that exist now, until they are deleted.
func (m *machine) freeze(prefix string, err error) {
	var frozen sync.Map
	for _, name := range names(m.t, m.bucket, prefix) {
		frozen.Store(name, true)
	}
	m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
		if r.Op == faultbucket.Delete {
			frozen.Delete(r.Name)
		} else if _, ok := frozen.Load(r.Name); ok && r.Op == faultbucket.Read {
			return err
		}
		return nil
	})
}

func TestArchivedIdentityIsReplaced(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		end := m.write(3, 3000)
		time.Sleep(90 * time.Minute)
		for _, fault := range []error{fs.ErrPermission, errors.New("frozen")} {
			m.freeze("", fault)
			time.Sleep(65 * time.Minute)
			require.Equal(t, end, m.restoreAsWriter(), fault)
		}
		m.stop()
		m.freeze("identity", fs.ErrPermission)
		require.Equal(t, end, m.restoreAsWriter())
		m.start().stop()
	})
}

func TestOldVerificationStopsCounting(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(1, 100)
		m.bucket.SetFault(deny(faultbucket.Read))
		time.Sleep(65 * time.Minute)
		require.Zero(t, m.Metrics().Remote.BackupLag)
		time.Sleep(10 * time.Minute)
		require.Greater(t, m.Metrics().Remote.BackupLag, time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, m.WaitBackup(ctx), fs.ErrPermission)
		m.bucket.SetFault(nil)
		m.stop()
	})
}

func deny(op string) func(context.Context, leattest.BucketRequest) error {
	return func(_ context.Context, r leattest.BucketRequest) error {
		if r.Op == op {
			return fs.ErrPermission
		}
		return nil
	}
}

func TestDeniedDeletionsCostLittle(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = time.Hour
		m.bucket.SetFault(deny(faultbucket.Delete))
		moments{}.write(m.start(), 3)
		time.Sleep(3 * time.Hour)
		before := m.bucket.Requests()
		time.Sleep(time.Hour)
		require.Less(t, m.bucket.Requests()-before, int64(100))
		require.NotEmpty(t, m.Alerts())
		m.bucket.SetFault(nil)
		time.Sleep(61 * time.Minute)
		require.Empty(t, m.Alerts())
		require.Len(t, names(t, b, "snapshots/"), 1)
	})
}

func TestCloseSealsDuringASlowVerification(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.List && r.Name == "segments/" {
				time.Sleep(6 * time.Second)
			}
			return nil
		})
		end := fill(t, m.start().Log, "s", 1, 100)
		m.stop()
		require.Equal(t, end, newMachine(t, b, "other").start().end("s"))
	})
}

func TestCloseReportsALossDuringASlowVerification(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		name := names(t, b, "segments/")[0]
		repair := damage(t, b, name, true)
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.List && r.Name == "segments/" {
				time.Sleep(9 * time.Second)
			}
			return nil
		})
		require.ErrorContains(t, m.start().Close(), name)
		require.ErrorContains(t, m.start().Close(), name, "a known loss")
		repair()
		newMachine(t, b, "other").start().stop()
	})
}

func TestCloseSealsAnUnverifiedBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		end := m.write(1, 100)
		synctest.Wait() // for the log object of the first collection
		m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.List {
				return down(ctx, r)
			}
			return nil
		})
		time.Sleep(2 * time.Hour)
		require.ErrorContains(t, m.Close(), "all writes are uploaded")
		m.Log = nil
		require.Equal(t, end, newMachine(t, b, "other").start().end("s"))
	})
}

func TestCloseWaitsOnlyWhileTheBucketMakesProgress(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error { time.Sleep(4 * time.Second); return nil })
		m.config.Remote = nil
		end := fill(t, m.start().Log, "s", 1, 100)
		m.stop()
		m.config.Remote = &m.remote
		m.start().stop()
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))

		hang := func(ctx context.Context, _ leattest.BucketRequest) error { <-ctx.Done(); return ctx.Err() }
		for _, fault := range []func(context.Context, leattest.BucketRequest) error{hang, down, deny(faultbucket.Create)} {
			m.bucket.SetFault(fault)
			fill(t, m.start().Log, "s", 1, 100)
			began := time.Now()
			require.ErrorContains(t, m.Close(), "not in the bucket")
			require.Less(t, time.Since(began), 12*time.Second)
		}
	})
}

func TestCloseGivesUpOnAnUploadWithoutProgress(t *testing.T) {
	for _, failAfter := range []time.Duration{5 * time.Second, time.Hour} {
		runInBubble(t, func(t *testing.T, b *leattest.Bucket) {
			m := keeper(t, b)
			m.config.Remote = nil
			fill(t, m.start().Log, "s", 2, 500_000)
			m.stop()
			m.config.Remote = &m.remote
			m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
				if r.Op != faultbucket.Create || !strings.Contains(r.Name, "/values/") {
					return nil
				}
				select {
				case <-ctx.Done():
				case <-time.After(failAfter):
				}
				return errDown
			})
			began := time.Now()
			require.ErrorContains(t, m.start().Close(), "not in the bucket")
			require.Less(t, time.Since(began), 12*time.Second)
		})
	}
}

// streaming reads the source of each upload at 10 kB/s.
type streaming struct{ leat.Bucket }

func (b streaming) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	for at := int64(10_000); at < size; at += 10_000 {
		time.Sleep(time.Second)
		if _, err := r.ReadAt(make([]byte, 1), at-1); err != nil {
			return err
		}
	}
	return b.Bucket.Create(ctx, name, r, size)
}

func TestCloseWaitsForASlowUpload(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Bucket = streaming{m.bucket}
		end := fill(t, m.start().Log, "s", 2, 500_000)
		m.stop()
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

func TestCloseDistrustsAnOldVerification(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(1, 100)
		m.write(1, 100)
		time.Sleep(time.Minute)
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.List && r.Name == "log/" { // holds up the next snapshot, and so all verifications
				return errDown
			}
			return nil
		})
		time.Sleep(2 * time.Hour)
		require.ErrorContains(t, m.Close(), "could not be verified")
	})
}

func TestWaitBackupDistrustsAVerificationBeforeAnOutage(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(1, 100)
		m.bucket.SetFault(down)
		end := fill(t, m.Log, "s", 1, 100)
		time.Sleep(2 * time.Hour)
		for _, name := range names(t, b, "files/") {
			damage(t, b, name, true)
		}
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error { time.Sleep(time.Second); return nil })
		require.NoError(t, m.waitBackup(time.Hour))
		m.kill()
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}
