package store

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/vlog"
)

// appendSized appends one record with a value of that size.
func appendSized(t *testing.T, p *Partition, bytes int) error {
	a := sealed(t, -1, -1, -1, 1, strings.Repeat("v", bytes))
	a.Partition = p
	return errors.Join(p.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}), a.Err)
}

// openOnDisk opens a store that has every kind of file.
func openOnDisk(t *testing.T) (s *Store, p *Partition, dir string) {
	if runtime.GOOS == "windows" {
		t.Skip("open files cannot be deleted")
	}
	dir = filepath.Join(t.TempDir(), "data")
	s, err := Open(db.Options{Dir: dir, ApartBytes: 1000})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	p, err = s.Partition(1)
	require.NoError(t, err)
	require.NoError(t, errors.Join(appendSized(t, p, 500), appendSized(t, p, 2000), s.Flush(), s.Settle()))
	time.Sleep(time.Hour)
	return s, p, dir
}

func TestDeletedFilesStopWrites(t *testing.T) {
	// Files that are being written are checked before an acknowledgement, and the others soon after one.
	for pattern, written := range map[string]bool{"": true, "*": true, "*.log": true, "MANIFEST-*": true, vlog.Dir: true, "*.sst": false, "*.blob": false, "marker.*": false} {
		t.Run(pattern, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p, dir := openOnDisk(t)
				names, err := filepath.Glob(filepath.Join(dir, pattern))
				require.NoError(t, err)
				for _, name := range names {
					require.NoError(t, os.RemoveAll(name))
				}
				if !written {
					require.NoError(t, appendSized(t, p, 1))
					time.Sleep(2 * time.Second)
				}
				require.ErrorIs(t, appendSized(t, p, 1), storetype.ErrFailed)
				require.ErrorContains(t, s.Close(), "deleted or moved")
			})
		})
	}
}

func TestReplacedDirectoryIsNotChanged(t *testing.T) {
	for name, use := range map[string]func(*testing.T, *Partition) error{
		"append":       func(t *testing.T, p *Partition) error { return appendSized(t, p, 1) },
		"large append": func(t *testing.T, p *Partition) error { return appendSized(t, p, db.SmallValueFileBytes) },
		"flush":        func(_ *testing.T, p *Partition) error { return p.store.Flush() },
		"check": func(t *testing.T, p *Partition) error {
			return errors.Join(p.store.CheckFiles(t.Context()), p.store.Failure())
		},
		"close": func(_ *testing.T, p *Partition) error { return p.store.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p, dir := openOnDisk(t)
				require.NoError(t, errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old"))))
				before := readFiles(t, db.Disk(), dir)
				err := use(t, p)
				require.ErrorIs(t, err, storetype.ErrFailed)
				require.ErrorContains(t, err, "was replaced")
				_ = s.Close() // the same failure
				require.True(t, maps.EqualFunc(before, readFiles(t, db.Disk(), dir), bytes.Equal))
			})
		})
	}
}

func TestDirectoryOverwrittenInPlaceFailsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p, dir := openOnDisk(t)
		old := readFiles(t, db.Disk(), dir)
		require.NoError(t, errors.Join(appendSized(t, p, 1), s.CheckFiles(t.Context())))
		for name, data := range old {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o644))
		}
		require.NoError(t, s.CheckFiles(t.Context()))
		require.ErrorContains(t, s.Close(), "overwritten")
	})
}

func TestLostValueFileIsReportedAndCanBePutBack(t *testing.T) {
	s, p := openPartition(t, db.Options{ApartBytes: 1000})
	require.NoError(t, appendSized(t, p, 2000))
	s, _ = reopen(t, s, 1)
	name := s.Values().Path(1)
	data := readFile(t, s.FS(), name)
	require.NoError(t, errors.Join(s.FS().Remove(name), s.CheckFiles(t.Context())))
	for range 2 { // while open, and by Open
		found := s.Damages()
		require.Len(t, found, 1)
		require.Equal(t, name, found[0].File)
		require.True(t, found[0].Touches(1) && !found[0].Touches(2))
		s, p = reopen(t, s, 1)
	}
	require.NoError(t, appendSized(t, p, 3000))
	replaceFile(t, s.FS(), name, data)
	s, p = reopen(t, s, 1)
	require.Len(t, values(t, p, 0), 2)
	require.NoError(t, s.Close())
}

// An earlier release leaves the file as it is, while the MANIFEST and the WALs move on.
func TestOutdatedSyncedFileOpens(t *testing.T) {
	fs, name := vfs.NewMem(), path.Join("log", integrity.SyncedName)
	s, p := openPartition(t, db.Options{FS: fs})
	var versions [][]byte
	for range 3 {
		require.NoError(t, errors.Join(appendSized(t, p, 1), s.Flush(), appendSized(t, p, 1), s.CheckFiles(t.Context())))
		versions = append(versions, readFile(t, fs, name))
		s, p = reopen(t, s, 1)
	}
	for _, old := range versions {
		require.NoError(t, s.Close())
		replaceFile(t, fs, name, old)
		s, p = openPartition(t, db.Options{FS: fs})
		require.Len(t, values(t, p, 0), 6)
	}
	require.NoError(t, s.Close())
}

// Pebble's own check misses corruption far from the end of a WAL with records above its block size.
func TestCorruptWALWithoutSyncedFile(t *testing.T) {
	fs := vfs.NewMem()
	s, p := openPartition(t, db.Options{FS: fs})
	require.NoError(t, s.Flush()) // the first WAL of a database has no counts of synced bytes
	for _, size := range []int{66_000, 33_000, 33_000, 100, 100, 100, 100, 100} {
		require.NoError(t, appendSized(t, p, size))
	}
	killed := readFiles(t, fs, "log")
	require.NoError(t, s.Close())
	delete(killed, integrity.SyncedName)
	wal := slices.Max(slices.DeleteFunc(slices.Collect(maps.Keys(killed)), func(name string) bool { return path.Ext(name) != ".log" }))
	killed[wal] = flipped(killed[wal], 60_000)
	_, err := Open(db.Options{Dir: "log", FS: killed.mem(t)})
	require.ErrorIs(t, err, storetype.ErrCorrupt)
	require.ErrorContains(t, err, wal)
}

func TestShrinkWALKeepsForeignLogs(t *testing.T) {
	s, _ := openPartition(t, db.Options{})
	replaceFile(t, s.FS(), "log/app.log", []byte("mine"))
	require.NoError(t, errors.Join(db.Inspect(s.DB).ShrinkWAL(), s.Close()))
	require.Equal(t, "mine", string(readFile(t, s.FS(), "log/app.log")))
}
