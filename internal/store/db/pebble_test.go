package db

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

func TestPebbleMarksMissingStatistics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		unknown := func(disabled bool, write func(*pebble.DB) error) bool {
			db, err := pebble.Open("db", &pebble.Options{FS: fs, DisableAutomaticCompactions: true, DisableTableStats: disabled})
			require.NoError(t, err)
			defer func() { require.NoError(t, db.Close()) }()
			require.NoError(t, errors.Join(write(db), db.Flush()))
			synctest.Wait()
			runs, err := (&DB{kv: kv.DBOf(db)}).tableRuns()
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
