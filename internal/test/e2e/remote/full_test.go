package remote

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

var errFull = errors.New("the quota is exceeded")

type bucketFault = func(context.Context, leattest.BucketRequest) error

// noUploads rejects the uploads with a prefix.
func noUploads(prefix string) bucketFault {
	return func(ctx context.Context, r leattest.BucketRequest) error {
		if r.Op != "create" || !strings.HasPrefix(r.Name, prefix) {
			return nil
		}
		_ = base.Sleep(ctx, base.SystemClock{}, 10*time.Second) // for fewer attempts
		return errFull
	}
}

// quota rejects uploads while the bucket is at least as large as now.
func quota(b *leattest.Bucket) bucketFault {
	_, limit := b.Size("")
	return func(ctx context.Context, r leattest.BucketRequest) error {
		if _, size := b.Size(""); size < limit {
			return nil
		}
		return noUploads("")(ctx, r)
	}
}

const shortRetention = 4 * time.Hour

// beforeExpiry returns a Log with several snapshots, of which the first expires in about an hour.
func beforeExpiry(t *testing.T, b *leattest.Bucket) (*machine, moments) {
	m, ends := keeper(t, b), moments{}
	m.remote.Retention = shortRetention
	m.start()
	fill(t, m.Log, "large", 10, 50_000)
	require.NoError(t, m.WaitBackup(t.Context()))
	require.NoError(t, m.DeleteTopic(t.Context(), "large"))
	ends.write(m, 6)
	time.Sleep(time.Minute) // for the hourly snapshot
	m.write(1, 100)         // or a crash leaves a gap before now
	return m, ends
}

func (ends moments) checkKept(t *testing.T, b *leattest.Bucket) {
	t.Helper()
	maps.DeleteFunc(ends, func(at time.Time, _ leat.Offset) bool { return time.Since(at) > shortRetention })
	require.NotEmpty(t, ends)
	ends.check(t, b)
}

func TestFullBucketFreesExpiredObjects(t *testing.T) {
	for _, how := range []string{"running", "restarted", "crashed between deletions"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, ends := beforeExpiry(t, b)
				full, first := quota(b), names(t, b, "snapshots/")[0]
				m.bucket.SetFault(full)
				end := fill(t, m.Log, "s", 1, 100)
				if how == "crashed between deletions" {
					m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
						if r.Op == "delete" && r.Name != first {
							return errDown
						}
						return noUploads("")(ctx, r)
					})
					time.Sleep(70 * time.Minute)
					require.NotContains(t, names(t, b, "snapshots/"), first)
					ends.checkKept(t, b)
					full = quota(b)
				}
				if how != "running" {
					m.kill()
					m.bucket.SetFault(full)
					m.start()
				}
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
				defer cancel()
				require.NoError(t, m.WaitBackup(ctx))
				require.Equal(t, end, restoredEnd(t, b, time.Time{}))
				ends.checkKept(t, b)
			})
		})
	}
}

func TestFullBucketKeepsObjectsWithoutEvidence(t *testing.T) {
	for name, doubt := range map[string]func(*testing.T, *leattest.Bucket, *machine){
		"lost file": func(t *testing.T, b *leattest.Bucket, _ *machine) {
			for _, name := range names(t, b, "files/") {
				if strings.Contains(name, "MANIFEST") {
					damage(t, b, name, true)
				}
			}
		},
		"lost log object": func(t *testing.T, b *leattest.Bucket, m *machine) {
			damage(t, b, names(t, b, "log/")[1], true)
		},
		"successor": func(t *testing.T, b *leattest.Bucket, _ *machine) {
			next := keeper(t, b)
			next.remote.TakeOver = true
			next.start().stop()
		},
		"shorter retention that is not stored": func(t *testing.T, _ *leattest.Bucket, m *machine) {
			m.bucket.SetFault(nil)
			m.write(1, 100)
			m.stop()
			m.remote.Retention = 2 * shortRetention
			m.start().stop()
			m.remote.Retention = time.Hour
			m.bucket.SetFault(noUploads(""))
			m.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, _ := beforeExpiry(t, b)
				m.write(1, 100)
				m.write(1, 100)
				m.bucket.SetFault(noUploads(""))
				fill(t, m.Log, "s", 1, 100)
				doubt(t, b, m)
				before := names(t, b, "")
				time.Sleep(150 * time.Minute)
				require.Equal(t, before, names(t, b, ""))
			})
		})
	}
}

func TestFullBucketKeepsTheFilesOfAPendingSnapshot(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, ends := beforeExpiry(t, b)
		end, first := m.write(1, 100), names(t, b, "snapshots/")[0]
		var full atomic.Bool
		m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
			if full.Load() {
				return noUploads("")(ctx, r)
			}
			full.Store(r.Op == "create" && strings.HasPrefix(r.Name, "snapshots/"))
			return nil
		})
		time.Sleep(150 * time.Minute)
		require.NotContains(t, names(t, b, "snapshots/"), first)
		m.bucket.SetFault(nil)
		time.Sleep(time.Minute)
		require.Empty(t, m.Alerts())
		require.Zero(t, m.Metrics().Remote.VerifyErrors)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		ends.checkKept(t, b)
	})
}

func TestFullBucketFreesObjectsAnHourAfterDowntime(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.config.Clock, m.remote.Retention = &steppedClock{start: time.Now()}, 30*fixture.Day
		moments{}.write(m.start(), 4)
		m.stop()
		time.Sleep(31 * fixture.Day)
		first := names(t, b, "snapshots/")[0]
		m.bucket.SetFault(noUploads(""))
		m.start()
		time.Sleep(55 * time.Minute)
		require.Contains(t, names(t, b, "snapshots/"), first)
		time.Sleep(15 * time.Minute)
		require.NotContains(t, names(t, b, "snapshots/"), first)
		require.EqualValues(t, 4, restoredEnd(t, b, time.Time{}))
	})
}

func TestDamageIsReportedWhileUploadsFail(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := beforeExpiry(t, b)
		m.bucket.SetFault(noUploads(""))
		fill(t, m.Log, "s", 1, 100)
		time.Sleep(10 * time.Minute)
		require.NotZero(t, m.Metrics().Remote.Restorable)
		for _, name := range names(t, b, "files/") {
			damage(t, b, name, true)
		}
		time.Sleep(2 * time.Hour)
		require.Zero(t, m.Metrics().Remote.Restorable)

		m.bucket.SetFault(nil)
		require.NoError(t, m.WaitBackup(t.Context()))
		require.NoError(t, newMachine(t, b, "copy").restore(time.Time{}))
	})
}

// noUploadsSlowly is noUploads for an outage of a day.
func noUploadsSlowly(ctx context.Context, r leattest.BucketRequest) error {
	if r.Op != "create" {
		return nil
	}
	_ = base.Sleep(ctx, base.SystemClock{}, 5*time.Minute)
	return errFull
}

// corruptLargeFile returns an idle Log whose uploads fail. Its newest snapshot has a corrupt file, which only one in about 16
// verifications can afford to download.
func corruptLargeFile(t *testing.T, b *leattest.Bucket) (*machine, leat.Offset) {
	m := keeper(t, b).start()
	m.write(1, 100)
	end := m.write(1, 1_000_000)
	time.Sleep(61 * time.Minute)
	m.bucket.SetFault(noUploadsSlowly)
	damageLargeFile(t, b)
	return m, end
}

func damageLargeFile(t *testing.T, b *leattest.Bucket) {
	for _, name := range names(t, b, "files/") {
		if _, size := b.Size(name); size >= 1_000_000 {
			damage(t, b, name, false)
		}
	}
}

func TestCorruptionFoundWhileUploadsFailIsRepaired(t *testing.T) {
	for _, how := range []string{"running", "restarted"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, _ := corruptLargeFile(t, b)
				if how == "restarted" {
					m.kill()
					m.bucket.SetFault(noUploadsSlowly)
					m.start()
				}
				end := fill(t, m.Log, "s", 1, 100)
				time.Sleep(25 * time.Hour)
				require.Zero(t, m.Metrics().Remote.Restorable)

				m.bucket.SetFault(nil)
				require.NoError(t, m.WaitBackup(t.Context()))
				time.Sleep(2 * time.Hour) // the older snapshots expire
				require.Empty(t, m.Alerts())
				require.Equal(t, end, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}

func TestFullBucketKeepsTheFallbackOfACorruptSnapshot(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := corruptLargeFile(t, b)
		time.Sleep(26 * time.Hour)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		require.Zero(t, m.Metrics().Remote.Restorable)
	})
}

func TestLostLogOrManifestIsReportedWhileUploadsFail(t *testing.T) {
	for name, c := range map[string]struct {
		prefix   string
		from, to int // in the listing; 0 is no limit
		remove   bool
	}{
		"manifests": {"snapshots/", 0, 0, true}, "log": {"log/", 0, 0, true}, "everything": {"", 0, 0, true},
		"head": {"log/", 0, 1, true}, "corrupt head": {"log/", 0, 1, false}, "corrupt header": {"log/", 1, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := keeper(t, b)
				m.remote.Retention = 30 * fixture.Day
				m.start().write(1, 100)
				m.write(1, 8)
				m.write(1, 8)
				m.bucket.SetFault(noUploads(""))
				fill(t, m.Log, "s", 1, 100)
				time.Sleep(10 * time.Minute)
				require.NotZero(t, m.Metrics().Remote.Restorable)
				all := names(t, b, c.prefix)
				for _, name := range all[c.from:cmp.Or(c.to, len(all))] {
					damage(t, b, name, c.remove)
				}
				time.Sleep(time.Hour)
				require.Zero(t, m.Metrics().Remote.Restorable)

				m.bucket.SetFault(nil)
				require.NoError(t, m.WaitBackup(t.Context()))
				require.EqualValues(t, 4, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}

func TestFullBucketRepeatsAFailedCollection(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = 30 * fixture.Day
		moments{}.write(m.start(), 4)
		m.stop()
		time.Sleep(31 * fixture.Day)
		files := len(names(t, b, "files/"))
		m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
			if r.Op == "delete" && strings.HasPrefix(r.Name, "files/") {
				return errDown
			}
			return noUploads("")(ctx, r)
		})
		m.start()
		time.Sleep(90 * time.Minute)
		m.bucket.SetFault(noUploads(""))
		time.Sleep(time.Hour)
		require.Less(t, len(names(t, b, "files/")), files)
	})
}

func TestDamageFoundInAShortOutageIsRepairedAtItsEnd(t *testing.T) {
	for _, how := range []string{"lost", "put back"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := keeper(t, b).start()
				m.write(1, 100)
				m.bucket.SetFault(noUploads(""))
				end := fill(t, m.Log, "s", 1, 100)
				putBack := damage(t, b, names(t, b, "files/")[0], true)
				time.Sleep(10 * time.Minute)
				require.Zero(t, m.Metrics().Remote.Restorable)
				if how == "put back" {
					putBack()
				}

				m.bucket.SetFault(nil)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				require.NoError(t, m.WaitBackup(ctx))
				m.stop()
				require.Equal(t, end, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}

func TestVerificationHeldUpByAnOutageKeepsLaterFindings(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(1, 100)
		m.write(1, 1_000_000)
		var listed atomic.Int64
		reached := make(chan struct{})
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error { // in the verification of the hourly snapshot
			if r.Op == "list" && strings.HasPrefix(r.Name, "segments/") && listed.Add(1) == 1 {
				close(reached)
				time.Sleep(5 * time.Second)
			}
			return nil
		})
		select {
		case <-reached:
		case <-time.After(61 * time.Minute):
			require.Fail(t, "the segments were not listed")
		}
		m.bucket.SetFault(noUploadsSlowly)
		end := fill(t, m.Log, "s", 1, 100)
		damageLargeFile(t, b)
		time.Sleep(26 * time.Hour)
		require.Zero(t, m.Metrics().Remote.Restorable)

		m.bucket.SetFault(noUploads("snapshots/")) // which delays the repair
		time.Sleep(6 * time.Minute)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		require.Zero(t, m.Metrics().Remote.Restorable)

		m.bucket.SetFault(nil)
		require.NoError(t, m.WaitBackup(t.Context()))
		time.Sleep(2 * time.Hour) // the older snapshots expire
		require.Empty(t, m.Alerts())
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

func TestAlertOfAFailedRepairClearsAfterTheObjectIsPutBack(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		end := m.write(1, 100)
		time.Sleep(61 * time.Minute) // for the last snapshot of the idle Log
		m.bucket.SetFault(noUploads(""))
		manifests := names(t, b, "snapshots/")
		putBack := damage(t, b, manifests[len(manifests)-1], true)
		time.Sleep(61 * time.Minute)
		require.Zero(t, m.Metrics().Remote.Restorable)
		putBack()
		time.Sleep(15 * time.Minute)
		require.NotZero(t, m.Metrics().Remote.Restorable)

		m.bucket.SetFault(nil)
		time.Sleep(3 * time.Hour)
		require.Empty(t, m.Alerts())
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}
