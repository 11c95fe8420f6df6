package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
)

// If a table was empty at its first lookup, the cache holds all its rows until it is full. After
// that, and after a reopen, lookups go to the database. The results are the same throughout.
func TestRowCacheHoldsWholeTable(t *testing.T) {
	t.Parallel()
	disk := db.NewMemFS()
	open := func() (*Store, *Partition) {
		s, p := openPartition(t, db.Options{FS: disk, CacheBytes: 4 << 20})
		require.NoError(t, p.KeepRows(true))
		return s, p
	}
	s, p := open()
	hasAll := func() bool { return s.rows.cache.IsComplete(p.rows.Load().cacheGeneration.Load()) }
	check := func(rows int) {
		v := s.RowView()
		for _, n := range []int{0, rows / 2, rows - 1, rows, rows + 1, 1 << 30} {
			key, want := fmt.Sprint("k", n), "-"
			there := n >= 0 && n < rows
			if there {
				want = fmt.Sprint(n, strings.Repeat("x", 500))
			}
			require.Equal(t, want, rowValue(t, v, p, key))
			r, ok, err := p.Row([]byte(key))
			require.NoError(t, err)
			require.Equal(t, there, ok)
			require.Equal(t, there, string(r.Value) == want)
		}
		require.NoError(t, v.Close())
	}
	check(0)
	had := 0
	for rows := 0; rows < 8000; {
		var kvs []string
		for range 500 {
			kvs = append(kvs, fmt.Sprint("k", rows), fmt.Sprint(rows, strings.Repeat("x", 500)))
			rows++
		}
		put(t, p, kvs...)
		if check(rows); hasAll() {
			had = rows
		}
	}
	require.Positive(t, had)
	require.False(t, hasAll())
	require.NoError(t, s.Close())
	s, p = open()
	check(8000)
	put(t, p, "k8000", "8000"+strings.Repeat("x", 500))
	check(8001)
	require.False(t, hasAll())
	require.NoError(t, s.Close())
}
