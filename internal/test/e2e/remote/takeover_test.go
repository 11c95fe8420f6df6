package remote

import (
	"context"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/leattest"
)

// keepWriting writes n records, each after a pause, and calls then. It returns a function that waits for that.
func (m *machine) keepWriting(n int, pause time.Duration, then func()) (wait func()) {
	var busy sync.WaitGroup
	busy.Go(func() {
		for range n {
			time.Sleep(pause)
			m.write(1, 100)
		}
		then()
	})
	return busy.Wait
}

func TestSilenceIsObserved(t *testing.T) {
	for name, prepare := range map[string]func(twin *machine){
		"clock ahead": func(m *machine) {
			m.config.Clock, m.remote.Interval = leattest.NewClock(time.Now().Add(time.Hour)), 2*time.Second
		},
		"shorter interval":   func(m *machine) { m.remote.Interval = time.Millisecond },
		"restored directory": func(m *machine) { require.NoError(m.t, m.restore(time.Time{})) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, twin := newMachine(t, b, "shop"), newMachine(t, b, "shop")
				m.remote.Interval = 2 * time.Second
				m.start().write(1, 100)
				time.Sleep(time.Second)
				prepare(twin)
				defer m.keepWriting(2, 4*time.Second, func() {})()
				require.ErrorIs(t, twin.open(), leat.ErrFenced)
			})
		})
	}
}

func TestHandoverFromAnOverlappingWriter(t *testing.T) {
	for name, c := range map[string]struct {
		writes    int
		pause     time.Duration
		slow      string // the prefix whose first read takes 10 s
		restart   bool
		downloads int64
	}{
		"closes during the download": {1, time.Second, "files/", false, 1},
		"closes after the download":  {15, 2 * time.Second, "none", false, 1},
		"restarts before it closes":  {1, time.Second, "files/", true, 2},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := newMachine(t, b, "shop").start(), newMachine(t, b, "shop")
				old.write(1, 100)
				var downloads atomic.Int64
				var slowed, opened atomic.Bool
				next.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
					if r.Op == "create" && strings.HasPrefix(r.Name, "log/") {
						opened.Store(true)
					} else if r.Op == "read" && strings.Contains(r.Name, "/MANIFEST") && !opened.Load() {
						downloads.Add(1)
					}
					if r.Op == "read" && strings.HasPrefix(r.Name, c.slow) && !slowed.Swap(true) {
						time.Sleep(10 * time.Second)
					}
					return nil
				})
				defer old.keepWriting(c.writes, c.pause, func() {
					if old.stop(); c.restart {
						old.start().stop()
					}
				})()
				require.EqualValues(t, 1+c.writes, next.start().end("s"))
				require.Equal(t, c.downloads, downloads.Load())
				require.Equal(t, next.write(1, 100), restoredEnd(t, b, time.Time{}))
			})
		})
	}
}

func TestAdviceForAStaleDirectoryLosesNothing(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		const advice = `move this directory aside, and start with an empty one.*discard the writes.*TakeOver`
		old := newMachine(t, b, "shop").start()
		old.write(1, 100)
		next := newMachine(t, b, "shop").start()
		end := next.write(5, 100)
		next.stop()
		fill(t, old.Log, "s", 1, 100)
		require.Regexp(t, advice, old.WaitBackup(t.Context()))
		old.kill()
		require.Regexp(t, advice, old.open())
		old.config.Dir = "empty"
		require.Equal(t, end, old.start().end("s"))
	})
}

func TestCopiedFilesDoNotFenceTheirOriginal(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		dir, copied := t.TempDir(), t.TempDir()
		open := func(dir string) (*leat.Log, error) {
			return leat.Open(t.Context(), leat.Config{Dir: dir, AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: b}})
		}
		l, err := open(dir)
		require.NoError(t, err)
		defer l.Close()
		fill(t, l, "s", 1, 100)
		time.Sleep(10 * time.Second)
		require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
		_, err = open(copied)
		require.ErrorContains(t, err, "may still be running")
		fill(t, l, "s", 1, 100)
		require.NoError(t, l.WaitBackup(t.Context()))
	})
}

func TestCrashedDirectoryResumesUnderAnotherName(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "container-1").start()
		m.write(1, 100)
		m.kill()
		m.remote.Name = "container-2"
		require.EqualValues(t, 2, m.start().write(1, 100))
	})
}

func TestCloneOfTheDiskLeavesOneWriter(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, clone := newMachine(t, b, "a").start(), newMachine(t, b, "a")
		m.write(1, 100)
		time.Sleep(time.Second)
		clone.disk.Restore(m.disk.Save())
		clone.remote.Retention = time.Minute
		clone.start()
		for range 3 {
			clone.write(1, 100)
			time.Sleep(2 * time.Minute)
		}
		require.Empty(t, names(t, b, "log/9999999998/"), "the clone has deleted the original's seal")
		fill(t, m.Log, "s", 1, 100)
		require.ErrorIs(t, m.WaitBackup(t.Context()), leat.ErrFenced)
		require.Equal(t, clone.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

func failWith(err error) func(context.Context, leattest.BucketRequest) error {
	return func(context.Context, leattest.BucketRequest) error { return err }
}

func TestPermanentErrorsFailOpen(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.config.Remote = nil
		m.start().stop()
		m.config.Remote = &m.remote
		for _, used := range []bool{false, true} {
			for fault, fails := range map[error]bool{bucket.ErrMisconfigured: true, bucket.ErrEndpoint: !used, fs.ErrPermission: !used, errDown: false} {
				m.bucket.SetFault(failWith(fault))
				if err := m.open(); fails {
					require.ErrorIs(t, err, fault)
				} else {
					require.NoError(t, err)
					require.Regexp(t, fault.Error(), m.Alerts())
					m.kill()
				}
			}
			m.bucket.SetFault(nil)
			m.start().stop()
		}
	})
}

func TestSuccessorProbesItsFilesInOneRound(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := newMachine(t, b, "shop").start(), newMachine(t, b, "shop")
		old.write(1, 100)
		old.stop()
		next.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == "read" && strings.HasPrefix(r.Name, "files/") {
				time.Sleep(6 * time.Second) // two rounds exceed the timeout of Close
			}
			return nil
		})
		require.NoError(t, next.start().Close())
	})
}

// ageless is a bucket that does not report the age of its objects.
type ageless struct{ leat.Bucket }

func (b ageless) Read(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return b.Bucket.Read(context.Background(), name, offset, length)
}

func TestSilenceBeforeOpenCounts(t *testing.T) {
	for name, c := range map[string]struct {
		dead, skew, wait  time.Duration
		restored, ageless bool
	}{
		"long dead":               {dead: 62 * time.Minute},
		"restored directory":      {dead: 62 * time.Minute, restored: true},
		"clock behind":            {dead: 62 * time.Minute, skew: -100 * time.Hour},
		"clock ahead":             {dead: 51 * time.Minute, skew: 100 * time.Hour, wait: 10 * time.Minute},
		"without ages":            {dead: 122 * time.Minute, ageless: true},
		"without ages, with skew": {dead: 51 * time.Minute, skew: time.Hour, ageless: true, wait: 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := keeper(t, b), keeper(t, b)
				old.remote.Interval = time.Hour
				end := old.start().write(1, 100)
				old.kill()
				time.Sleep(c.dead)
				if next.config.Clock = leattest.NewClock(time.Now().Add(c.skew)); c.ageless {
					next.remote.Bucket = ageless{next.bucket}
				}
				if c.restored {
					require.NoError(t, next.restore(time.Time{}))
				}
				began := time.Now()
				require.Equal(t, end, next.start().end("s"))
				require.WithinDuration(t, began.Add(c.wait), time.Now(), 30*time.Second)
			})
		})
	}
}

func TestResumeAfterTheHeadWasArchived(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = 100 * time.Hour
		m.start().write(1, 100)
		m.remote.Retention = 0
		for _, prefix := range []string{"log/", ""} {
			for _, end := range []func(){m.stop, m.kill} {
				time.Sleep(90 * time.Minute)
				end()
				m.freeze(prefix, fs.ErrPermission)
				want := fill(t, m.start().Log, "s", 1, 100)
				require.NoError(t, m.waitBackup(time.Minute))
				require.Equal(t, want, m.restoreAsWriter())
			}
		}
		info, err := leat.DescribeBackup(t.Context(), b)
		require.NoError(t, err)
		require.Equal(t, 100*time.Hour, info.Retention)
	})
}

func (m *machine) waitBackup(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), timeout)
	defer cancel()
	return m.WaitBackup(ctx)
}

func TestArchivedHeadOfAnotherWriterIsLeftAlone(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, stale, foreign := keeper(t, b), keeper(t, b), keeper(t, leattest.NewBucket())
		for _, m := range []*machine{foreign, m} {
			m.start().write(1, 100)
			time.Sleep(time.Minute)
			stale.disk.Restore(m.disk.Save())
			m.write(1, 100)
			m.stop()
		}
		foreign.bucket = b.Client()
		foreign.remote.Bucket, foreign.remote.TakeOver = foreign.bucket, true
		before := names(t, b, "")
		for _, other := range []*machine{stale, foreign} {
			other.freeze("", fs.ErrPermission)
			require.ErrorIs(t, other.start().waitBackup(time.Minute), fs.ErrPermission)
			other.kill()
			require.Equal(t, before, names(t, b, ""))
		}
		stale.remote.TakeOver = true
		stale.freeze("", fs.ErrPermission)
		require.NoError(t, stale.start().waitBackup(time.Minute))
	})
}

func TestHandoverKeepsTheWritesAfterAnIdlePeriod(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b), keeper(t, b)
		old.remote.Interval = time.Minute
		old.start().write(1, 100)
		time.Sleep(5 * time.Minute)
		before := len(names(t, b, "log/"))
		for range 3 {
			fill(t, old.Log, "s", 1, 100)
			time.Sleep(10 * time.Second)
		}
		require.LessOrEqual(t, len(names(t, b, "log/")), before+1, "one upload per interval")
		closed := make(chan error, 1)
		time.AfterFunc(10*time.Second, func() { closed <- old.Close() })
		end := next.start().end("s")
		require.NoError(t, <-closed)
		require.EqualValues(t, 4, end)
	})
}

// Without the permission to decrypt, S3 denies the reads of existing objects only.
func TestDeniedReadsAreNoArchivedHead(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		end := m.start().write(1, 100)
		m.stop()
		m.start().stop() // uploads an sstable
		before := names(t, b, "log/")
		for _, m.remote.TakeOver = range []bool{false, true} {
			m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if objects, _ := b.Size(r.Name); r.Op == faultbucket.Read && objects > 0 {
					return fs.ErrPermission
				}
				return nil
			})
			require.ErrorIs(t, m.start().waitBackup(time.Minute), fs.ErrPermission)
			m.kill()
			require.Equal(t, before, names(t, b, "log/"))
		}
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

func TestResumeAfterAnEmptyEpochWasArchived(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		end := m.start().write(1, 100)
		m.stop()
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if strings.HasPrefix(r.Name, "files/") {
				return errDown
			}
			return nil
		})
		m.start().kill()
		m.freeze("log/", fs.ErrPermission)
		require.NoError(t, m.start().waitBackup(time.Minute))
		require.Equal(t, end, m.restoreAsWriter())
	})
}

func TestOutageIsNoSilence(t *testing.T) {
	for _, during := range []string{"before", "download", "replay"} {
		t.Run(during, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := keeper(t, b).start(), keeper(t, b)
				old.write(1, 100)
				old.write(1, 100)
				time.Sleep(time.Second)
				first := map[string]string{"download": "files/", "replay": names(t, b, "log/")[1]}[during]
				old.bucket.SetFault(down)
				end, over := fill(t, old.Log, "s", 5, 100), time.Now().Add(time.Minute)
				next.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
					if strings.HasPrefix(r.Name, first) && time.Now().Before(over) {
						return errDown
					}
					return nil
				})
				closed := make(chan error, 1)
				time.AfterFunc(90*time.Second, func() {
					old.bucket.SetFault(nil)
					closed <- old.Close()
				})
				if during == "before" {
					time.Sleep(time.Until(over))
					old.bucket.SetFault(nil)
				}
				restored := next.start().end("s")
				require.NoError(t, <-closed)
				require.Equal(t, end, restored)
			})
		})
	}
}

func TestOutageOfUploadsIsNoSilence(t *testing.T) {
	for name, c := range map[string]struct {
		from, to time.Duration // since the successor's start
		hangs    bool
	}{
		"throughout":             {to: time.Minute},
		"hanging":                {to: 20 * time.Second, hangs: true},
		"ends during the wait":   {to: 2900 * time.Millisecond},
		"begins during the wait": {from: time.Second / 2, to: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := keeper(t, b).start(), keeper(t, b)
				old.write(1, 100)
				old.bucket.SetFault(down)
				end, began := fill(t, old.Log, "s", 5, 100), time.Now()
				next.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
					if now := time.Since(began); r.Op == faultbucket.Create && now >= c.from && now < c.to {
						if !c.hangs {
							return errDown
						}
						time.Sleep(c.to - now)
					}
					return nil
				})
				closed := make(chan error, 1)
				time.AfterFunc(c.to*3/2, func() {
					old.bucket.SetFault(nil)
					closed <- old.Close()
				})
				restored := next.start().end("s")
				require.NoError(t, <-closed)
				require.Equal(t, end, restored)
			})
		})
	}
}

func TestHandoverReplaysWhileTheWriterRuns(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b).start(), keeper(t, b)
		for range 200 {
			old.write(1, 100)
		}
		var closed atomic.Bool
		var late atomic.Int64
		next.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Read && strings.HasPrefix(r.Name, "log/") && closed.Load() {
				late.Add(1)
			}
			return nil
		})
		defer old.keepWriting(10, time.Second, func() {
			closed.Store(true)
			old.stop()
		})()
		require.EqualValues(t, 210, next.start().end("s"))
		require.Less(t, late.Load(), int64(100), "log objects that were read while nobody served")
		require.Equal(t, next.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}

// Both machines have the same host name and path.
func TestDefaultNameDoesNotTakeOver(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, twin := newMachine(t, b, ""), newMachine(t, b, "")
		m.start().write(1, 100)
		time.Sleep(time.Minute)
		require.ErrorIs(t, twin.open(), leat.ErrFenced)

		m.kill()
		m.start().write(1, 100) // the same directory needs no name
		m.stop()
		twin.start()
	})
}
