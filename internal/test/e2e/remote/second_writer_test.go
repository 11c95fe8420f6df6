package remote

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/leattest"
)

// openBeside opens a restored directory beside its writer, during an outage that continues for the writer.
func openBeside(t *testing.T, b *leattest.Bucket, configure func(*leat.RemoteConfig)) (old, next *machine) {
	old, next = keeper(t, b).start(), keeper(t, b)
	old.write(1, 100)
	require.NoError(t, next.restore(time.Time{}))
	old.bucket.SetFault(down)
	next.bucket.SetFault(down)
	configure(&next.remote)
	fill(t, next.start().Log, "s", 2, 100)
	next.bucket.SetFault(nil)
	return old, next
}

// requireKept checks what a fenced Log reports, and follows its advice.
func (m *machine) requireKept(end leat.Offset) {
	m.t.Helper()
	const advice = `This directory keeps its records.*ReadOnly`
	err := m.waitBackup(time.Minute)
	require.ErrorIs(m.t, err, leat.ErrFenced)
	alerts, closed, reopened := m.Alerts(), m.Close(), m.open()
	m.remote.ReadOnly = true
	require.Equal(m.t, end, m.start().end("s"))
	for _, report := range []any{err, alerts, closed, reopened} {
		require.Regexp(m.t, advice, report)
	}
}

func TestOpenInAnOutageSparesTheWriter(t *testing.T) {
	for name, c := range map[string]struct {
		name   string
		writes int
	}{"busy": {"a", 5}, "idle": {"a", 0}, "another name": {"b", 5}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := openBeside(t, b, func(r *leat.RemoteConfig) { r.Name = c.name })
				fill(t, old.Log, "s", c.writes, 100)
				time.Sleep(5 * time.Minute)
				old.bucket.SetFault(nil)
				require.Equal(t, old.write(1, 100), restoredEnd(t, b, time.Time{}))
				next.requireKept(3)
			})
		})
	}
}

func TestBackupResumesAfterOpenInAnOutage(t *testing.T) {
	for _, how := range []string{"close", "restart", "TakeOver"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := openBeside(t, b, func(r *leat.RemoteConfig) { r.TakeOver = how == "TakeOver" })
				switch how {
				case "close":
					time.Sleep(time.Minute)
					require.NoError(t, old.closeAfter(0)())
				case "restart":
					old.kill()
					require.ErrorIs(t, next.waitBackup(time.Minute), leat.ErrRemote)
					require.Regexp(t, "restart this Log", next.Alerts())
					require.ErrorContains(t, next.Close(), "on disk, but not in the bucket")
					next.start()
				}
				require.NoError(t, next.waitBackup(time.Minute))
				require.EqualValues(t, 3, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}

func TestOutageThatEndsWithinOpenIsNoSilence(t *testing.T) {
	for _, from := range []time.Duration{0, time.Second} {
		t.Run(fmt.Sprint(from), func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := keeper(t, b).start(), keeper(t, b)
				old.write(1, 100)
				require.NoError(t, next.restore(time.Time{}))
				old.bucket.SetFault(down)
				fill(t, old.Log, "s", 5, 100)
				began, closed := time.Now(), old.closeAfter(13*time.Second)
				next.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
					if now := time.Since(began); now >= from {
						time.Sleep(8*time.Second - now)
					}
					return nil
				})
				err := next.open()
				require.NoError(t, closed())
				require.ErrorIs(t, err, leat.ErrFenced)
			})
		})
	}
}

func TestSlowUploadAtAShortIntervalIsNoSilence(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b), keeper(t, b)
		old.remote.Interval = 100 * time.Millisecond
		old.start().write(1, 100)
		old.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Create && strings.HasPrefix(r.Name, "log/") {
				time.Sleep(2 * time.Second)
			}
			return nil
		})
		end, closed := fill(t, old.Log, "s", 5, 100), old.closeAfter(10*time.Second)
		restored := next.start().end("s")
		require.NoError(t, closed())
		require.Equal(t, end, restored)
	})
}

func TestFencedLogKeepsUnsyncedRecords(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b).start(), keeper(t, b)
		old.write(1, 100)
		next.remote.TakeOver = true
		next.start().write(1, 100)
		old.bucket.SetFault(down)
		end := fill(t, old.Log, "s", 1, 100)
		time.Sleep(2 * time.Second)
		old.disk.HangSync()
		time.AfterFunc(4*time.Second, old.disk.Repair)
		for range 2 { // the second waits in memory for the fsync of the first
			p, err := old.NewProducer(leat.WithAcks(leat.AcksLeader))
			require.NoError(t, err)
			_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "s", Value: value(end, 100)})
			require.NoError(t, err)
			end++
			synctest.Wait()
		}
		old.bucket.SetFault(nil)
		old.requireKept(end)
	})
}

func TestNodeThatOpensInAnOutageSparesTheWriter(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b).start(), keeper(t, b)
		old.write(1, 100)
		require.NoError(t, next.restore(time.Time{}))
		next.bucket.SetFault(down)
		l := next.cluster().Node(1)
		next.bucket.SetFault(nil)
		time.Sleep(40 * time.Second)
		alerts := l.Alerts()
		old.write(1, 100)
		require.Regexp(t, "may still be running", alerts)
	})
}

// A staging system begins with copies of the directory and the bucket, and later gets production's bucket by mistake.
func TestDivergedCopySparesTheOriginal(t *testing.T) {
	for how, c := range map[string]struct{ name, dir string }{"copied files": {"a", "copy"}, "cloned disk": {"staging", dataDir}} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				copied := leattest.NewBucket()
				m, staging := keeper(t, b), newMachine(t, copied, c.name)
				m.start().stop()
				_, err := archive.Copy(t.Context(), b, copied, t.TempDir(), func(int64) {})
				require.NoError(t, err)
				staging.disk.Restore(m.disk.Save())
				if staging.config.Dir = c.dir; c.dir != dataDir {
					require.NoError(t, staging.disk.FS().Rename(dataDir, c.dir))
				}
				m.start().write(50, 100)
				for range 3 {
					staging.start().write(1, 100)
					staging.stop()
				}
				staging.remote.Bucket = b
				require.ErrorIs(t, staging.open(), leat.ErrFenced)
				require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
			})
		})
	}
}
