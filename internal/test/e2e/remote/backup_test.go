package remote

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func TestEmptyDirectoryContinuesFromBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, m := t.Context(), newMachine(t, b, "a").start()
		fixture.CreateTopic(t, m.Log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		table, err := m.Table(ctx, "rows")
		require.NoError(t, err)
		require.NoError(t, m.Update(ctx, func(tx *leat.Tx) error { return tx.Put(table, []byte("k"), []byte("v")) }))
		fill(t, m.Log, "s", 20, 100)
		w, err := m.NewWorker(ctx, "jobs", []string{"s"})
		require.NoError(t, err)
		jobs, err := w.Take(ctx, 5)
		require.NoError(t, err)
		require.NoError(t, w.Finish(ctx, nil, jobs...))
		end := m.write(20, 5000)
		fill(t, m.Log, "s", 1, 100) // not uploaded yet
		m.kill()
		m.disk.Wipe()

		m.start()
		require.Equal(t, end, m.end("s"))
		table, err = m.Table(ctx, "rows")
		require.NoError(t, err)
		row, ok, err := table.Get(ctx, []byte("k"))
		require.NoError(t, err)
		require.True(t, ok)
		require.Equal(t, "v", string(row.Value))
		q, err := m.DescribeQueue(ctx, "jobs")
		require.NoError(t, err)
		require.EqualValues(t, int(end)-len(jobs), q.Ready)

		require.NoError(t, m.WaitBackup(ctx))
		require.Less(t, m.Metrics().Remote.BackupBytes, int64(200_000), "the files of the restored snapshot are reused")
		require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

func TestRecoveryPointIsTheInterval(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		time.Sleep(time.Minute)
		before := m.bucket.Requests()
		for range 100 {
			fill(t, m.Log, "s", 1, 100)
			time.Sleep(100 * time.Millisecond)
			require.LessOrEqual(t, m.Metrics().Remote.BackupLag, time.Second)
		}
		time.Sleep(time.Second)
		require.Zero(t, m.Metrics().Remote.BackupLag)
		require.InDelta(t, 10, m.bucket.Requests()-before, 1)
		require.EqualValues(t, 101, restoredEnd(t, b, time.Time{}))
	})
}

func TestIdleLogOnlyVerifies(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.config.TopicDefaults.Retention, m.config.RetentionCheckInterval = leat.Forever, time.Hour
		seam.Of(&m.config).ScrubDelay = time.Hour
		m.start().write(1, 100)
		m.write(50, 5000)
		time.Sleep(time.Minute)
		before := m.bucket.Requests()
		time.Sleep(50 * time.Minute)
		require.Equal(t, before, m.bucket.Requests())

		time.Sleep(25 * time.Hour) // the last snapshot, and the expiry of all before it
		snapshots, _ := b.Size("snapshots/")
		require.Equal(t, 1, snapshots)
		before = m.bucket.Requests()
		objects, files := names(t, b, ""), len(names(t, b, "files/"))
		time.Sleep(8 * fixture.Day) // includes a scrub
		require.Equal(t, objects, names(t, b, ""))
		require.InDelta(t, 8*24*(9+files), m.bucket.Requests()-before, 8*24*4, "3 listings, the identity, the manifest, up to 8 headers, the files")
		require.NotZero(t, m.Metrics().Storage.ScrubbedBytes)
		require.EqualValues(t, 51, restoredEnd(t, b, time.Time{}))
	})
}

func TestRestoreOfAnyTimeInTheWindow(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.remote.Retention = 3 * time.Hour
		m.start()
		ends := make(map[time.Time]leat.Offset)
		for range 18 {
			ends[time.Now()] = m.write(3, 3000)
			time.Sleep(20*time.Minute + time.Second)
		}
		info, err := leat.DescribeBackup(t.Context(), b)
		require.NoError(t, err)
		require.Len(t, info.Ranges, 1)
		from := info.Ranges[0].From
		require.WithinRange(t, from, time.Now().Add(-5*time.Hour), time.Now().Add(-3*time.Hour))
		for at, end := range ends {
			if at.Before(from) {
				err := newMachine(t, b, "copy").restore(at)
				require.ErrorIs(t, err, leat.ErrNoBackup)
				require.ErrorContains(t, err, from.Format(time.RFC3339))
			} else {
				require.Equal(t, end, restoredEnd(t, b, at.Add(time.Minute)))
			}
		}
	})
}

// TestRestoreEqualsTheStore compares every key, at random moments of a mixed load with a lossy bucket.
func TestRestoreEqualsTheStore(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.remote.Retention = time.Minute // a snapshot and a collection each minute
		m.config.RetentionCheckInterval, m.config.CompactionInterval = 7*time.Second, 11*time.Second
		m.start()
		fixture.CreateTopic(t, m.Log, "s", leat.TopicConfig{RetentionBytes: 200_000})
		fixture.CreateTopic(t, m.Log, "tiered", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 20_000, RetentionBytes: 300_000})
		fixture.CreateTopic(t, m.Log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, SegmentAge: time.Second, MaxCompactionLag: time.Second})
		rows, err := m.Table(t.Context(), "rows")
		require.NoError(t, err)
		var mu sync.Mutex
		random := rand.New(rand.NewPCG(uint64(testenv.Seed()), 1))
		n := func(below int) int {
			mu.Lock()
			defer mu.Unlock()
			return random.IntN(below)
		}
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
			time.Sleep(time.Duration(n(300)) * time.Millisecond)
			return map[int]error{0: errDown, 1: leattest.ErrResponseLost}[n(12)]
		})
		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		load.Go(func() {
			_ = m.Work(ctx, "jobs", []string{"s"}, func(context.Context, *leat.Job) error { return nil }) // until stop
		})
		load.Go(func() {
			for ctx.Err() == nil {
				fill(t, m.Log, "s", 2, 100+n(8000))
				fill(t, m.Log, "tiered", 1, 100+n(8000))
				fill(t, m.Log, "brief", 1, 4000)
				require.NoError(t, m.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(rows, []byte(strconv.Itoa(n(10))), value(0, 8+n(3000))) }))
				if n(10) == 0 {
					require.NoError(t, m.DeleteTopic(t.Context(), "brief"))
				}
				time.Sleep(time.Second)
			}
		})
		for range testenv.Size(6, 60) {
			time.Sleep(time.Duration(20_000+n(20_000))*time.Millisecond + time.Microsecond) // no write has this time
			at, want := time.Now(), digest(t, m.store)
			require.NoError(t, m.WaitBackup(t.Context()))
			c := newMachine(t, b, "copy")
			require.NoError(t, c.restore(at))
			require.Equal(t, want, digestOf(t, c))
		}
		r := m.Metrics().Remote
		require.Zero(t, r.Gaps)
		require.Greater(t, r.Snapshots, int64(1))
		require.NotZero(t, r.MovedBytes)
		require.NotZero(t, m.Metrics().Compaction.RecordsRemoved)
	})
}

func TestOutageDelaysOnlyTheBackup(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		var failures atomic.Int64
		m.config.Hooks.BackupFailed = func(err error, _ time.Duration) {
			if errors.Is(err, errDown) {
				failures.Add(1)
			}
		}
		m.start().write(1, 100)
		time.Sleep(time.Second)
		m.bucket.SetFault(down)
		began := time.Now()
		end := fill(t, m.Log, "s", 10, 5000)
		require.Equal(t, began, time.Now(), "a write has waited")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := m.WaitBackup(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, leat.ErrRemote)
		require.ErrorContains(t, err, "log/")
		require.Equal(t, time.Hour, m.Metrics().Remote.BackupLag)
		require.NotZero(t, failures.Load())

		m.bucket.SetFault(nil)
		require.NoError(t, m.WaitBackup(t.Context()))
		require.Zero(t, m.Metrics().Remote.Gaps)
		require.Equal(t, end, restoredEnd(t, b, began))
	})
}

func TestRequestThatHangsIsRepeated(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		var hung atomic.Bool
		m.bucket.SetFault(func(ctx context.Context, _ leattest.BucketRequest) error {
			if !hung.Swap(true) {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

func TestOverflowLeavesAGap(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		seam.Of(&m.config).ApartBytes, m.config.MemTableBytes = 1<<30, 0 // all batches pass through the buffer
		m.start().write(1, 100)
		time.Sleep(time.Minute)
		m.bucket.SetFault(down)
		fill(t, m.Log, "s", 1, 100)
		time.Sleep(time.Minute)
		fill(t, m.Log, "s", 70, 1_000_000)
		inGap := time.Now().Add(time.Second)
		time.Sleep(time.Minute)
		m.bucket.SetFault(nil)
		end := m.write(1, 100)
		require.EqualValues(t, 1, m.Metrics().Remote.Gaps)

		info, err := leat.DescribeBackup(t.Context(), b)
		require.NoError(t, err)
		require.Len(t, info.Ranges, 2)
		require.ErrorContains(t, newMachine(t, b, "copy").restore(inGap), "is in a gap")
		require.EqualValues(t, 2, restoredEnd(t, b, info.Ranges[0].To))
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))

		afterGap := names(t, b, "snapshots/")[1]
		damage(t, b, afterGap, true)
		require.ErrorContains(t, newMachine(t, b, "copy").restore(time.Time{}), afterGap, "the log cannot replace it")
	})
}

func TestOutageDoesNotPinDeletedFiles(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.disk.SetCapacity(160 << 20)
		m.start().write(1, 100)
		m.bucket.SetFault(down)
		fill(t, m.Log, "s", 1, 100)
		time.Sleep(time.Minute)
		for range 4 {
			fill(t, m.Log, "large", 50, 1_000_000)
			require.NoError(t, m.DeleteTopic(t.Context(), "large"))
			time.Sleep(time.Minute)
		}
		m.bucket.SetFault(nil)
		require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

func TestDirectoryOpensWhileBucketIsDown(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 100)
		m.stop()
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error { return fs.ErrPermission })
		fill(t, m.start().Log, "s", 1, 100)
		require.ErrorIs(t, m.Close(), leat.ErrRemote, "the backup is incomplete")

		m.bucket.SetFault(down)
		end := fill(t, m.start().Log, "s", 1, 100)
		time.Sleep(fixture.Day)
		m.bucket.SetFault(nil)
		require.NoError(t, m.WaitBackup(t.Context()))
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

func TestShortRunsKeepTheBucketBounded(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.remote.Retention = 2 * time.Hour
		var objects []int
		for i := range 24 {
			fill(t, m.start().Log, "s", 1, 100)
			if i%2 == 0 {
				m.stop()
			} else {
				require.NoError(t, m.WaitBackup(t.Context()))
				time.Sleep(time.Second) // for the collection
				m.kill()
			}
			time.Sleep(time.Hour)
			n, _ := b.Size("log/")
			objects = append(objects, n)
		}
		require.LessOrEqual(t, objects[23], objects[7]+2)
		require.EqualValues(t, 24, restoredEnd(t, b, time.Time{}))
	})
}

// TestCrashAtEachRequest loses the machine, or only its power, before and after each request of a run with a takeover,
// snapshots, tiering and collections.
func TestCrashAtEachRequest(t *testing.T) {
	testenv.SkipUnderRace(t, "takes minutes")
	step := testenv.Size(13, 1)
	for crash, done := 1+int(testenv.Seed())%step, false; !done; crash += step {
		runInBubble(t, func(t *testing.T, b *leattest.Bucket) {
			first := newMachine(t, b, "a").start()
			fixture.CreateTopic(t, first.Log, "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
			confirmed := first.write(3, 20_000)
			first.kill()

			m := newMachine(t, b, "a")
			m.remote.Retention = time.Minute
			ctx, crashed := context.WithCancel(t.Context())
			defer crashed()
			var requests atomic.Int64
			m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
				switch n := requests.Add(1); {
				case n < int64(crash/2):
					return nil
				case n == int64(crash/2) && crash%2 == 1:
					return leattest.ErrResponseLost
				}
				crashed()
				return errDown
			})
			for i, err := 0, m.openUntil(ctx); err == nil && i < 3; i++ {
				end := fill(t, m.Log, "s", 3, 20_000)
				if err = m.WaitBackup(ctx); err == nil {
					confirmed = end
					time.Sleep(61 * time.Second)
				}
			}
			done = ctx.Err() == nil
			m.kill()
			require.GreaterOrEqual(t, restoredEnd(t, b, time.Time{}), confirmed, "crash %d", crash)
			if crash%4 < 2 {
				m.disk.Wipe()
			}
			m.bucket.SetFault(nil)
			require.GreaterOrEqual(t, m.start().end("s"), confirmed, "crash %d", crash)
			require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
		})
	}
}

func TestWaitBackupErrors(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		require.ErrorIs(t, fixture.Open(t, leat.Config{}).WaitBackup(t.Context()), errors.ErrUnsupported)
		m := newMachine(t, b, "a").start()
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if strings.HasPrefix(r.Name, "log/") {
				return errDown
			}
			return nil
		})
		fill(t, m.Log, "s", 1, 100)
		result := make(chan error)
		go func() { result <- m.WaitBackup(t.Context()) }()
		time.Sleep(time.Second)
		require.ErrorIs(t, m.Close(), errDown)
		require.ErrorIs(t, <-result, leat.ErrClosed)
	})
}

func TestSnapshotRepairsAnEmptiedBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(3, 3000)
		synctest.Wait()
		for _, name := range names(t, b, "") {
			require.NoError(t, b.Delete(t.Context(), name))
		}
		end := m.write(3, 3000)
		time.Sleep(time.Hour + time.Minute)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		m.stop()
		m.start()
	})
}
