package archive

import (
	"context"
	"io/fs"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/store/db"
)

const day = 24 * time.Hour

// job is a cluster's backup that starts a new process for each upload, and its clock.
type job struct {
	base.Clock
	t         *testing.T
	b         *faultbucket.Bucket
	dir       string
	now       time.Time
	retention time.Duration
	// earlier makes the job store no retention, like an earlier release.
	earlier bool
	needs   segments.Needs
	alerts  []string
}

func (j *job) Now() time.Time         { return j.now }
func (j *job) Elapsed() time.Duration { return 0 }

func newJob(t *testing.T, retention time.Duration) *job {
	j := &job{t: t, b: faultbucket.New(), dir: t.TempDir(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), retention: retention}
	require.NoError(t, os.WriteFile(filepath.Join(j.dir, "data"), []byte("records"), 0o600))
	return j
}

// run uploads n times, each after a change of the clock, and returns the number of snapshots.
func (j *job) run(n int, after time.Duration) int {
	for ctx := j.t.Context(); n > 0; n-- {
		j.now = j.now.Add(after)
		u, err := OpenUploader(ctx, Options{Bucket: j.b, Name: "job", Retention: j.retention, Clock: j, Logger: slog.New(slog.DiscardHandler)}, "cluster", "")
		require.NoError(j.t, err)
		if j.earlier {
			u.w.head.Retention = 0
		}
		_, _, err = u.Upload(ctx, Staged{FS: db.Disk(), Dir: j.dir, AsOf: j.now, Needs: j.needs, Begin: func(int64) {}, Progress: func(int64) {}})
		require.NoError(j.t, err)
		require.NoError(j.t, u.Close(ctx))
		j.alerts = u.Alerts()
	}
	snapshots, _ := j.b.Size(snapshotsPrefix)
	return snapshots
}

func (j *job) find(at time.Time) (*period, error) {
	v, err := openView(j.t.Context(), j.b)
	require.NoError(j.t, err)
	return v.find(j.t.Context(), at)
}

func TestUploaderKeepsTheStoredRetention(t *testing.T) {
	j := newJob(t, 10*day)
	kept := j.run(20, day)
	require.InDelta(t, 12, kept, 1)
	j.retention = 0
	require.Equal(t, kept, j.run(5, day))
	require.Len(t, j.alerts, 1)
	require.Contains(t, j.alerts[0], "keeps its stored retention of 240h")
}

func TestFirstRetentionOfAnEarlierRelease(t *testing.T) {
	j := newJob(t, 30*day)
	j.earlier = true
	j.run(4, day)
	j.earlier, j.retention = false, 0
	require.Equal(t, 44, j.run(40, day))
	require.Len(t, j.alerts, 1)
	j.retention = day
	require.Less(t, j.run(1, day), 5)
	require.Empty(t, j.alerts)

	j = newJob(t, day-time.Hour) // an earlier release has no grace period
	j.earlier = true
	j.run(30, time.Hour)
	j.earlier, j.retention = false, 0
	require.InDelta(t, 26, j.run(10, time.Hour), 1)
	require.Empty(t, j.alerts)
}

func TestFirstRetentionIsNeverShorterThanTheEarlierOne(t *testing.T) {
	young := newJob(t, 30*day)
	young.earlier = true
	young.run(3, time.Hour)
	young.earlier, young.retention = false, 0
	require.Equal(t, 13, young.run(10, day))
	require.Len(t, young.alerts, 1)

	idle := newJob(t, 10*day)
	idle.earlier = true
	idle.run(3, time.Hour)
	idle.run(1, 12*day)
	require.Equal(t, 6, idle.run(4, 3*time.Hour), "only one snapshot is old")
	idle.earlier, idle.retention = false, 0
	require.InDelta(t, 14, idle.run(30, day), 2)
	require.Len(t, idle.alerts, 1)
	require.Contains(t, idle.alerts[0], "keeps its stored retention of 312h")
}

func TestUploaderWithAWrongClock(t *testing.T) {
	for _, off := range []time.Duration{-3 * day, -270 * time.Minute, 365 * day} {
		j := newJob(t, day)
		start := j.now
		j.run(6, time.Hour)
		j.run(1, off+time.Hour)
		j.run(1, -off+time.Hour)
		require.Equal(t, 12, j.run(4, time.Hour), off)
		for _, hour := range []int{1, 2, 3, 6, 8, 12} {
			p, err := j.find(start.Add(time.Duration(hour)*time.Hour + 45*time.Minute))
			require.NoError(t, err)
			require.EqualValues(t, hour, p.at.Epoch, off)
		}
		_, err := j.find(start)
		require.ErrorIs(t, err, ErrNoBackup)
		require.InDelta(t, 26, j.run(30, time.Hour), 1, off)
	}
}

func TestUploaderReplacesArchivedFiles(t *testing.T) {
	j := newJob(t, day)
	j.run(1, time.Hour)
	archived, err := list(t.Context(), j.b, filesPrefix)
	require.NoError(t, err)
	j.b.SetFault(func(_ context.Context, r faultbucket.Request) error {
		if slices.Contains(archived, r.Name) {
			return fs.ErrPermission
		}
		return nil
	})
	j.run(1, time.Hour)
	p, err := j.find(time.Time{})
	require.NoError(t, err)
	require.NotContains(t, archived, p.Files[0].name())
}

func TestLostManifestKeepsItsFilesUntilItExpires(t *testing.T) {
	j := newJob(t, day)
	for _, contents := range []string{"a", "bb", "ccc"} {
		require.NoError(t, os.WriteFile(filepath.Join(j.dir, "data"), []byte(contents), 0o600))
		j.run(1, time.Hour)
	}
	require.NoError(t, j.b.Delete(t.Context(), position{2, 1}.snapshotName()))
	for _, want := range []struct{ files, alerts int }{{3, 1}, {1, 0}} {
		j.run(15, time.Hour)
		files, _ := j.b.Size(filesPrefix)
		require.Equal(t, want.files, files)
		require.Len(t, j.alerts, want.alerts)
	}
}

// unlisted is a bucket whose listings of manifests are empty.
type unlisted struct{ *faultbucket.Bucket }

func (b unlisted) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	if prefix == snapshotsPrefix {
		prefix = "nothing/"
	}
	return b.Bucket.List(ctx, prefix)
}

func TestIncompleteListingExpiresNoSnapshot(t *testing.T) {
	j := newJob(t, day)
	j.run(3, time.Hour)
	d, err := Describe(t.Context(), unlisted{j.b})
	require.NoError(t, err)
	require.Equal(t, 3, d.Ranges[0].Snapshots)
}
