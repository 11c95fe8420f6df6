package remote

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/leattest"
)

// closeAfter ends the machine's faults after d, and closes its Log. It returns a function that waits for the result.
func (m *machine) closeAfter(d time.Duration) (wait func() error) {
	closed := make(chan error, 1)
	time.AfterFunc(d, func() {
		m.bucket.SetFault(nil)
		closed <- m.Close()
	})
	return func() error { return <-closed }
}

// rejectNewObjects makes the bucket full for d: it still reports that a name is taken.
func (m *machine) rejectNewObjects(prefix string, d time.Duration) {
	over := time.Now().Add(d)
	m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
		if r.Op == faultbucket.Create && strings.HasPrefix(r.Name, prefix) && time.Now().Before(over) {
			if taken, _ := m.bucket.Size(r.Name); taken == 0 {
				return errDown
			}
		}
		return nil
	})
}

func TestFullBucketIsNoSilence(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b).start(), keeper(t, b)
		old.write(1, 100)
		old.bucket.SetFault(down)
		end, closed := fill(t, old.Log, "s", 5, 100), old.closeAfter(30*time.Second)
		next.rejectNewObjects("", 20*time.Second)
		restored := next.start().end("s")
		require.NoError(t, closed())
		require.Equal(t, end, restored)
		require.NotContains(t, names(t, b, ""), "probe")
	})
}

func TestRestoredDirectoryFencesNobodyAfterAFullBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		old, next := keeper(t, b).start(), keeper(t, b)
		old.write(1, 100)
		require.NoError(t, next.restore(time.Time{}))
		require.NoError(t, bucket.Put(t.Context(), b, "probe", nil)) // of an interrupted start
		old.bucket.SetFault(down)
		fill(t, old.Log, "s", 5, 100)
		closed := old.closeAfter(5500 * time.Millisecond)
		next.rejectNewObjects("", 3*time.Second)
		err := next.open()
		require.NoError(t, closed())
		require.ErrorIs(t, err, leat.ErrFenced)
	})
}

func TestHeartbeatsDoNotProlongClose(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.bucket.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Create && strings.HasPrefix(r.Name, "files/") {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		began := time.Now()
		require.ErrorIs(t, m.start().Close(), leat.ErrRemote)
		require.Less(t, time.Since(began), 15*time.Second)
	})
}

func TestPendingSnapshotIsNoSilence(t *testing.T) {
	for _, first := range []bool{false, true} {
		t.Run(fmt.Sprint("first=", first), func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				old, next := keeper(t, b), keeper(t, b)
				if !first {
					old.start().stop()
				}
				old.rejectNewObjects("files/", time.Hour)
				end := fill(t, old.start().Log, "s", 5, 100)
				time.Sleep(10 * time.Second)
				closed := old.closeAfter(20 * time.Second)
				err := next.open()
				require.NoError(t, closed())
				require.NoError(t, err)
				require.Equal(t, end, next.end("s"))
			})
		})
	}
}

func TestCloseLeavesALargeCollectionToLaterRuns(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.start().stop()
		files := names(t, b, "files/")
		pattern := files[slices.IndexFunc(files, func(name string) bool { return strings.Contains(name, "MANIFEST") })]
		for i := range 1500 {
			require.NoError(t, bucket.Put(t.Context(), b, strings.Replace(pattern, "MANIFEST", fmt.Sprint("unused", i), 1), nil))
		}
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == faultbucket.Delete {
				time.Sleep(time.Second)
			}
			return nil
		})
		for range 7 {
			time.Sleep(3 * time.Hour)
			began := time.Now()
			m.start().stop()
			require.Less(t, time.Since(began), 15*time.Second)
			info, err := leat.DescribeBackup(t.Context(), b)
			require.NoError(t, err)
			require.True(t, info.Closed)
		}
		require.NotContains(t, strings.Join(names(t, b, "files/"), " "), "unused")
	})
}
