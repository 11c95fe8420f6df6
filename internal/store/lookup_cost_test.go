package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// After many writes, two memtables have their full size, which together is that of the default cache.
func TestBlockCacheHoldsRowsBesideFullMemtables(t *testing.T) {
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), Memory: memory.Resolve(16 << 20)})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	both, value := tables(t, s, 2), strings.Repeat("x", 100)
	for i := range 200 {
		appendTo(t, both[min(i/10, 1)], put(t, both[min(i/10, 1)], alternate(value, numbered(100*i, 100*i+100))...))
	}
	require.NoError(t, s.Flush())
	require.NoError(t, s.Settle())
	scan := func() (misses int64) {
		before := s.Metrics().CacheMisses
		x := scannedTable{t: t, p: both[0]}
		require.Len(t, x.scan(nil, storetype.KeyRange{}, -1), 1000)
		return s.Metrics().CacheMisses - before
	}
	scan()
	require.Zero(t, scan())
}

func TestMissingRowReadsNoBlockOfLevelZero(t *testing.T) {
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), HoldCompactions: func() bool { return true }})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	p := tables(t, s, 1)[0]
	const files, lookups = 4, 100
	for range files {
		appendTo(t, p, put(t, p, alternate("v", numbered(0, 1000))...))
		require.NoError(t, s.Flush())
	}
	v := s.RowView()
	defer v.Close()
	for _, key := range numbered(0, lookups) {
		_, ok, err := v.Row(p, fmt.Append(nil, key, "-missing"))
		require.NoError(t, err)
		require.False(t, ok)
	}
	require.Greater(t, s.KV().Metrics().Filter.Hits, int64(files*lookups*9/10))
}
