package integrity

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

// categoryFS records the write category of the last file of each kind.
type categoryFS struct {
	vfs.FS
	last [len(affixes)]atomic.Value
}

func (f *categoryFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	id, _ := parseName(f.PathBase(name))
	f.last[id.kind].Store(category)
	return f.FS.Create(name, category)
}

// withBlobFile calls test with a database that has flushed the keys "a" to "z", with their values in one blob file.
func withBlobFile(t *testing.T, test func(t *testing.T, fs *categoryFS, names []string)) {
	synctest.Test(t, func(t *testing.T) {
		fs := &categoryFS{FS: vfs.NewMem()}
		o := &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatNewest}
		o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
		o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
			return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 256, MaxBlobReferenceDepth: 100, TargetGarbageRatio: 1}
		}
		db, err := pebble.Open("db", o)
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		for key := byte('a'); key <= 'z'; key++ {
			require.NoError(t, db.Set([]byte{key}, bytes.Repeat([]byte{key}, 1000), nil))
		}
		require.NoError(t, db.Flush())
		synctest.Wait()
		names, err := fs.List("db")
		require.NoError(t, err)
		test(t, fs, names)
	})
}

func TestPebbleFileNames(t *testing.T) {
	withBlobFile(t, func(t *testing.T, _ *categoryFS, names []string) {
		for _, name := range names {
			id, _ := parseName(name)
			require.True(t, id.kind != kindOther || name == "LOCK", "Pebble writes %s, which the file checks, backups and erasures do not know", name)
		}
	})
}

func TestPebbleWriteCategories(t *testing.T) {
	withBlobFile(t, func(t *testing.T, fs *categoryFS, _ []string) {
		require.Equal(t, diskfs.FlushCategory, fs.last[kindTable].Load(), "update diskfs.FlushCategory, or a flush cannot use the disk reserve")
	})
}

func TestPebbleBlobIndex(t *testing.T) {
	withBlobFile(t, func(t *testing.T, fs *categoryFS, names []string) {
		var file []byte
		for _, name := range names {
			if id, _ := parseName(name); id.kind == kindBlob {
				data, err := fs.FS.(*vfs.MemFS).UnsafeGetFileDataBuffer("db/" + name)
				require.NoError(t, err)
				file = bytes.Clone(data)
			}
		}
		const changed = "VerifyBlob no longer finds the blocks in the index of Pebble's blob files"
		require.NotPanics(t, func() { require.NoError(t, VerifyBlob(vfs.NewMemFile(file)), changed) }, changed)
		for _, value := range []string{"aaaa", "zzzz"} { // in the first block, and in the last
			corrupt := bytes.Replace(file, []byte(value), []byte("????"), 1)
			require.True(t, IsCorruption(VerifyBlob(vfs.NewMemFile(corrupt))), changed)
		}
	})
}
