package store

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

// tableFaultFS fails one creation or one opening of an sstable.
type tableFaultFS struct {
	vfs.FS
	failCreate, failOpen atomic.Bool
}

func (f *tableFaultFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") && f.failCreate.Swap(false) {
		return nil, syscall.EIO
	}
	return f.FS.Create(name, category)
}

func (f *tableFaultFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") && f.failOpen.Swap(false) {
		return nil, syscall.EIO
	}
	return f.FS.Open(name, opts...)
}

func TestPebbleBackgroundMethodNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &tableFaultFS{FS: vfs.NewMem()}
		var work atomic.Value
		flush := func() {
			db, err := pebble.Open("db", &pebble.Options{FS: fs, DisableAutomaticCompactions: true,
				EventListener: &pebble.EventListener{BackgroundError: func(error) { work.Store(backgroundWork()) }}})
			require.NoError(t, err)
			synctest.Wait() // for the statistics
			require.NoError(t, errors.Join(db.Set([]byte("a"), nil, nil), db.Flush(), db.Close()))
		}
		fs.failCreate.Store(true)
		flush()
		require.Equal(t, flushMethod, work.Load(), "Pebble reports a failed flush from another method: update flushMethod, or the store will not fail")
		fs.failOpen.Store(true)
		flush()
		require.Equal(t, statsMethod, work.Load(), "Pebble loads statistics in another method: update statsMethod, or a corrupt sstable causes a busy loop")
	})
}

func TestPebbleMarksMissingStatistics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		unknown := func(disabled bool, write func(*pebble.DB) error) bool {
			db, err := pebble.Open("db", &pebble.Options{FS: fs, DisableAutomaticCompactions: true, DisableTableStats: disabled})
			require.NoError(t, err)
			defer func() { require.NoError(t, db.Close()) }()
			require.NoError(t, errors.Join(write(db), db.Flush()))
			synctest.Wait()
			runs, err := (&Store{db: database{db}}).tableRuns()
			require.NoError(t, err)
			return runs[keys.KindRows][0].unknown
		}
		const changed = "tableRuns no longer recognizes whether Pebble has loaded the statistics of an sstable"
		require.False(t, unknown(false, func(db *pebble.DB) error {
			return db.RangeKeyDelete([]byte{keys.KindRows}, []byte{keys.KindRows, 1}, nil)
		}), changed)
		require.True(t, unknown(true, func(*pebble.DB) error { return nil }), changed)
	})
}
