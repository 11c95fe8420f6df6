package backup_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/store/db"
)

func corrupt(t *testing.T, fsys db.FS, path string) {
	f, err := fsys.OpenReadWrite(path, "test")
	require.NoError(t, err)
	info, err := f.Stat()
	require.NoError(t, err)
	_, err = f.WriteAt([]byte("?"), info.Size()-100)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}

// The third of four batches is corrupt.
func TestRunReplacesCorruptBackup(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		scrubBytes int64
		pause      time.Duration
		runs       int
	}{
		"small backup": {runs: 1},
		"in rotation":  {scrubBytes: 1, runs: 3},
		"after a week": {scrubBytes: 1, pause: 7 * 24 * time.Hour, runs: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, c := newDisk(), new(cluster)
			c.add("a", 1).logs[0].grow(t)
			c.add("b", 1).logs[0].grow(t)
			all, want := d.mustRun(t, c), d.records(t)
			corrupt(t, d.FS, "copy/values/00000001.values")
			var r backup.Result
			for range x.runs {
				var err error
				r, err = backup.Run(t.Context(), c, backup.Options{Dir: "copy", FS: d.FS, Clock: d.clock, ScrubBytes: x.scrubBytes})
				require.NoError(t, err)
				d.clock.Advance(x.pause)
			}
			require.Equal(t, all.Bytes, r.Bytes)
			require.Len(t, r.Warnings, 1)
			require.Equal(t, want, d.records(t))
		})
	}
}
