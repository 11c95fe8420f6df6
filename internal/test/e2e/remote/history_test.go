package remote

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// steppedClock is the bubble's clock with an error.
type steppedClock struct {
	start time.Time
	off   atomic.Int64
}

type steppedTimer struct{ *time.Timer }

func (t steppedTimer) C() <-chan time.Time { return t.Timer.C }

func (c *steppedClock) Now() time.Time                      { return time.Now().Add(time.Duration(c.off.Load())) }
func (c *steppedClock) Elapsed() time.Duration              { return time.Since(c.start) }
func (c *steppedClock) NewTimer(d time.Duration) leat.Timer { return steppedTimer{time.NewTimer(d)} }

// keeper returns a machine that keeps its records, and has little to do while it is idle.
func keeper(t *testing.T, b *leattest.Bucket) *machine {
	m := newMachine(t, b, "a")
	m.config.TopicDefaults.Retention, m.config.RetentionCheckInterval = leat.Forever, time.Hour
	return m
}

// moments maps true times to the end of the topic "s".
type moments map[time.Time]leat.Offset

// write writes n records, one every 40 minutes.
func (ends moments) write(m *machine, n int) {
	for range n {
		ends[time.Now().Add(20*time.Minute)] = m.write(1, 100)
		time.Sleep(40 * time.Minute)
	}
}

func (ends moments) check(t *testing.T, b *leattest.Bucket) {
	t.Helper()
	for at, end := range ends {
		require.Equal(t, end, restoredEnd(t, b, at), at)
	}
}

func TestBucketKeepsItsRetention(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, ends := keeper(t, b), moments{}
		m.remote.Retention = 30 * fixture.Day
		ends.write(m.start(), 2)
		m.stop()
		time.Sleep(4 * fixture.Day)

		other := keeper(t, b).start()
		ends.write(other, 4)
		other.stop()
		ends.check(t, b)
		info, err := leat.DescribeBackup(t.Context(), b)
		require.NoError(t, err)
		require.Equal(t, 30*fixture.Day, info.Retention)

		other.remote.Retention = time.Hour
		other.start()
		time.Sleep(3 * time.Hour)
		require.Len(t, names(t, b, "snapshots/"), 1)
	})
}

func TestWrongClockKeepsTheHistory(t *testing.T) {
	for name, c := range map[string]struct {
		off    time.Duration
		atBoot bool
	}{
		"behind at boot": {-3 * fixture.Day, true}, "hours behind at boot": {-2 * time.Hour, true}, "behind": {-3 * fixture.Day, false},
		"ahead at boot": {365 * fixture.Day, true}, "ahead": {365 * fixture.Day, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, ends, clock := keeper(t, b), moments{}, &steppedClock{start: time.Now()}
				m.config.Clock, m.remote.Retention = clock, 6*time.Hour
				ends.write(m.start(), 4)
				if c.atBoot {
					m.stop()
				}
				if clock.off.Store(int64(c.off)); c.atBoot {
					m.start()
				}
				end := m.write(1, 100)
				time.Sleep(10 * time.Minute)
				ends.check(t, b)
				require.Equal(t, end, restoredEnd(t, b, time.Time{}))
				clock.off.Store(0)
				ends.write(m, 3)
				ends.check(t, b)
				require.ErrorIs(t, newMachine(t, b, "copy").restore(clock.start.Add(-time.Hour)), leat.ErrNoBackup)

				time.Sleep(9 * time.Hour)
				require.Len(t, names(t, b, "snapshots/"), 1, "a wrong time must not keep snapshots")
			})
		})
	}
}

func TestDowntimeExpiresSnapshotsAfterTheGracePeriod(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, ends := keeper(t, b), moments{}
		m.config.Clock = &steppedClock{start: time.Now()}
		ends.write(m.start(), 4)
		m.stop()
		time.Sleep(30 * fixture.Day)
		m.disk.Wipe()
		m.start()
		time.Sleep(55 * time.Minute)
		ends.check(t, b)
		time.Sleep(10 * time.Minute)
		require.Len(t, names(t, b, "snapshots/0000000001"), 1)
	})
}

func TestLogReplacesALostSnapshot(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, ends := keeper(t, b).start(), moments{}
		ends.write(m, 4)
		time.Sleep(time.Hour) // no commit follows the newest snapshot
		m.stop()
		manifests := names(t, b, "snapshots/")
		for _, name := range manifests[1:] {
			repair := damage(t, b, name, true)
			ends.check(t, b)
			require.EqualValues(t, 4, restoredEnd(t, b, time.Time{}))
			repair()
		}
		tables := names(t, b, "files/0000000001/0")
		damage(t, b, tables[len(tables)-1], false)
		require.EqualValues(t, 4, restoredEnd(t, b, time.Time{}))
		damage(t, b, manifests[len(manifests)-1], true)
		m.disk.Wipe()
		require.EqualValues(t, 5, m.start().write(1, 100))
		m.stop()

		// No log leads into the first snapshot after a start.
		damage(t, b, names(t, b, "snapshots/0000000002")[0], true)
		err := newMachine(t, b, "copy").restore(time.Time{})
		require.ErrorIs(t, err, leat.ErrRemote)
		at, err := time.Parse(time.RFC3339Nano, lastGoodTime.FindStringSubmatch(err.Error())[1])
		require.NoError(t, err)
		require.EqualValues(t, 4, restoredEnd(t, b, at))
	})
}

func TestRestoreNoticesTheLostEndOfAnEpoch(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		moments{}.write(m, 2)
		m.stop()
		log := names(t, b, "log/")
		m.start().stop()
		for _, name := range log[:4] { // from the seal back to the second write
			damage(t, b, name, true)
		}
		require.ErrorContains(t, newMachine(t, b, "copy").restore(time.Now().Add(-30*time.Minute)), log[3])
	})
}

// TestForeignObjectIsNeverRestored replaces each object by that of another Log, and of a Log that continues a copy of the bucket.
func TestForeignObjectIsNeverRestored(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, stranger, fork := t.Context(), leattest.NewBucket(), leattest.NewBucket()
		run := func(b *leattest.Bucket, batches int) (end leat.Offset) {
			m := keeper(t, b).start()
			defer m.stop()
			for range 3 {
				time.Sleep(time.Minute)
				end = m.write(batches, 100)
			}
			return end
		}
		run(b, 1)
		run(stranger, 1)
		_, err := archive.Copy(ctx, b, fork, t.TempDir(), func(int64) {})
		require.NoError(t, err)
		end, rejected := run(b, 1), 0
		for _, other := range []*leattest.Bucket{stranger, fork} {
			run(other, 2)
			for _, name := range append(names(t, b, "log/9999999997/"), "identity", names(t, b, "snapshots/0000000002")[0]) {
				foreign, err := bucket.Get(ctx, other, name, 0, bucket.ToEnd, nil)
				require.NoError(t, err)
				repair := damage(t, b, name, true)
				require.NoError(t, bucket.Put(ctx, b, name, foreign))
				if err := newMachine(t, b, "copy").restore(time.Time{}); err != nil {
					rejected++
					require.ErrorIs(t, err, leat.ErrRemote)
					if other == stranger {
						require.ErrorContains(t, err, name)
					}
				} else {
					require.Equal(t, end, restoredEnd(t, b, time.Time{}), name)
				}
				repair()
			}
		}
		require.GreaterOrEqual(t, rejected, 12)
	})
}

func TestNewBucketKeepsTheRetention(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		original, restored := keeper(t, b), keeper(t, b)
		original.remote.Retention = 100 * time.Hour
		original.start().stop()
		require.NoError(t, restored.restore(time.Time{}))
		for _, m := range []*machine{original, restored} {
			m.remote.Bucket, m.remote.Retention, m.remote.TakeOver = leattest.NewBucket(), 0, true
			m.start().stop()
			info, err := leat.DescribeBackup(t.Context(), m.remote.Bucket)
			require.NoError(t, err)
			require.Equal(t, 100*time.Hour, info.Retention)
		}
	})
}
