package table

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestPrefix(t *testing.T) {
	for prefix, to := range map[string][]byte{"": nil, "a": []byte("b"), "a/": []byte("a0"), "a\xff\xff": []byte("b"), "\xff": nil} {
		arg := []byte(prefix)
		got := leat.Prefix(arg)
		require.Equal(t, prefix, string(arg))
		clear(arg)
		require.Equal(t, leat.KeyRange{From: []byte(prefix), To: to}, got)
	}
}

// Once a scan has crossed the deleted rows, neither a scan nor a transaction visits them again.
func TestScanSkipsDeletedRows(t *testing.T) {
	const deleted = 2000
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "jobs", 2)
	var keys []string
	for n := range deleted {
		keys = append(keys, fmt.Sprintf("job-%06d", n))
	}
	put(t, l, table, keys...)
	require.Empty(t, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
	for n := range 100 {
		job, in := fmt.Sprintf("job-%06d", deleted+n), leat.KeyRange{Reverse: n%2 == 1}
		put(t, l, table, job+"=v")
		before := fixture.Store(l).Metrics().RowKeysScanned
		require.Equal(t, []string{job + "=v"}, rows(t, table.Scan(t.Context(), in)))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			require.Equal(t, []string{job + "=v"}, rows(t, tx.Scan(table, in)))
			return tx.Delete(table, []byte(job))
		}))
		require.Less(t, fixture.Store(l).Metrics().RowKeysScanned-before, uint64(deleted/10), job)
	}
}
