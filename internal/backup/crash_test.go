package backup_test

import (
	"fmt"
	"io/fs"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// grow appends a batch that goes to the value log, followed by one that does not.
func (l *log) grow(t testing.TB) {
	t.Helper()
	l.append(t, nobody, strings.Repeat("large", 40<<10))
	l.append(t, nobody, "small")
}

// TestRunKilledAtEveryWrite checks that after a kill or power loss at any write, the directory
// holds either the previous or the new backup, and the next Run completes it.
func TestRunKilledAtEveryWrite(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	for _, unsynced := range []int{0, 100} {
		t.Run(fmt.Sprintf("%d%% of what is not synced stays", unsynced), func(t *testing.T) {
			t.Parallel()
			machine, d, c := faultdisk.New(1), newDisk(), new(cluster)
			d.FS = machine.FS()
			grows, trimmed := c.add("grows", 1), c.add("trimmed", 1)
			grows.logs[0].grow(t)
			trimmed.logs[0].grow(t)
			d.mustRun(t, c)
			machine.Crash(0) // the backup is durable once Run has returned
			before := machine.Save()
			d.FS = machine.FS()
			old := d.records(t)
			grows.logs[0].grow(t)
			trimmed.logs[0].start = 1
			d.mustRun(t, c)
			want := d.records(t)

			for at := int64(1); ; at += testenv.Size[int64](23, 1) {
				machine.Restore(before)
				var writes atomic.Int64
				d.FS = errorfs.Wrap(machine.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && writes.Add(1) == at {
						machine.Crash(unsynced)
					}
					return nil
				}))
				if _, err := d.run(t, c); writes.Load() < at {
					require.NoError(t, err)
					require.Greater(t, at, int64(50))
					return
				}
				d.FS = machine.FS()
				if _, err := d.Stat("copy"); err != nil { // crashed between the two renames
					_, err := d.Stat("copy.previous")
					require.NoError(t, err, "killed at write %d", at)
				} else if got := d.records(t); !reflect.DeepEqual(got, old) {
					require.Equal(t, want, got, "killed at write %d", at)
				}
				d.mustRun(t, c)
				require.Equal(t, want, d.records(t), "killed at write %d", at)
			}
		})
	}
}

// TestRunWithMissingValueFile checks that a backup that lacks a value log file is not reused.
func TestRunWithMissingValueFile(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	c.add("t", 1).logs[0].grow(t)
	d.mustRun(t, c)
	want := d.records(t)
	require.NoError(t, d.Remove("copy/values/00000001.values"))
	d.mustRun(t, c)
	require.Equal(t, want, d.records(t))
}

// TestRunPreservesOpenedBackup checks that a backup that was opened as a Log is neither replaced
// nor removed, under any of its names.
func TestRunPreservesOpenedBackup(t *testing.T) {
	t.Parallel()
	machine, d, c := faultdisk.New(1), newDisk(), new(cluster)
	d.FS = machine.FS()
	c.add("t", 1).logs[0].grow(t)
	d.mustRun(t, c)
	require.NoError(t, db.LinkDir(d.FS, "copy", "other"))
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy"}, seam.Machine{FS: d.FS}))
	require.NoError(t, err)
	machine.Crash(0)
	_ = l.Close() // may fail: the disk is gone
	d.FS = machine.FS()
	_, err = d.Stat("copy/" + backup.Mark)
	require.ErrorIs(t, err, fs.ErrNotExist)

	require.NoError(t, d.Rename("copy", "copy.previous"))
	require.NoError(t, d.Rename("other", "copy"))
	var rejected *engine.DirectoryError
	_, err = d.run(t, c)
	require.ErrorAs(t, err, &rejected)
	require.Equal(t, "copy.previous", rejected.Dir)
	_, err = d.Stat("copy.previous")
	require.NoError(t, err)
}

// TestRunRejectsForeignPathWithoutSideEffects checks that the error describes a path that is not a
// backup, and that no file is created next to it.
func TestRunRejectsForeignPathWithoutSideEffects(t *testing.T) {
	t.Parallel()
	for file, wantText := range map[string]string{"copy": "path is a file", "copy/notes": "is not empty and is not a backup"} {
		d := newDisk()
		require.NoError(t, d.MkdirAll(d.PathDir(file), 0o755))
		f, err := d.Create(file, "test")
		require.NoError(t, err)
		require.NoError(t, f.Close())
		_, err = d.run(t, new(cluster))
		require.ErrorAs(t, err, new(*engine.DirectoryError))
		require.ErrorContains(t, err, wantText)
		names, err := d.List("/")
		require.NoError(t, err)
		require.Equal(t, []string{"copy"}, names)
	}
}

// TestRunRejectsConcurrentRun checks that a second Run is rejected from the first Run's first
// change to the directory until its last.
func TestRunRejectsConcurrentRun(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	c.add("t", 1).logs[0].grow(t)
	d.mustRun(t, c)
	second, tries := *d, 0
	d.FS = errorfs.Wrap(d.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpLink || op.Kind == errorfs.OpRename) && !strings.Contains(op.Path, "unfinished/") {
			tries++
			_, err := second.run(t, c)
			require.ErrorIs(t, err, db.ErrLocked)
		}
		return nil
	}))
	d.mustRun(t, c)
	require.Greater(t, tries, 2)
}
