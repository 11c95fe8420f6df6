package store

import (
	"bytes"
	"maps"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestScrubAndVerifyFindDamagedFilterBlocks(t *testing.T) {
	testenv.Sequential(t)
	fs := db.NewMemFS()
	s, p := openPartition(t, db.Options{FS: fs, HoldCompactions: func() bool { return true }}) // only L0 has filters
	appendTo(t, p, sealed(t, -1, -1, -1, 1, "value"))
	require.NoError(t, s.Flush())
	options := db.PebbleOptions(s.DB).MakeReaderOptions()
	require.NoError(t, s.Close())

	whole, tried := readFiles(t, fs, "log"), 0
	for name := range whole {
		if path.Ext(name) != ".sst" {
			continue
		}
		for _, filter := range filterBlocks(t, whole[name], options) {
			tried++
			changed := maps.Clone(whole)
			changed[name] = bytes.Clone(whole[name])
			changed[name][filter.Offset] ^= 1
			synctest.Test(t, func(t *testing.T) {
				found, _ := scrubFor(t, changed.mem(t), true, ScrubOptions{}, defaultScrubDelay+time.Minute)
				require.NotEmpty(t, found, name)

				s, err := Open(db.Options{Dir: "log", FS: changed.mem(t), Clock: base.SystemClock{}, ReadOnly: true})
				if err == nil { // Open looks up the settings
					_, err = s.Verify(t.Context(), nil)
					require.NoError(t, s.Close())
				}
				require.ErrorIs(t, err, storetype.ErrCorrupt, name)
			})
		}
	}
	require.Greater(t, tried, 1)
}

func filterBlocks(t *testing.T, table []byte, o sstable.ReaderOptions) []sstable.NamedBlockHandle {
	f, err := files{"table": table}.mem(t).Open("log/table")
	require.NoError(t, err)
	r, err := diskfs.NewTableReader(f, o)
	require.NoError(t, err)
	defer r.Close()
	layout, err := r.Layout()
	require.NoError(t, err)
	return layout.Filter
}
