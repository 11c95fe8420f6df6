package leat

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrefix(t *testing.T) {
	for prefix, to := range map[string][]byte{"": nil, "a": []byte("b"), "a/": []byte("a0"), "a\xff\xff": []byte("b"), "\xff": nil} {
		arg := []byte(prefix)
		got := Prefix(arg)
		require.Equal(t, prefix, string(arg))
		clear(arg)
		require.Equal(t, KeyRange{From: []byte(prefix), To: to}, got)
	}
}

// Once a scan has crossed the deleted rows, neither a scan nor a transaction visits them again.
func TestScanSkipsDeletedRows(t *testing.T) {
	const deleted = 2000
	l := openTest(t, Config{})
	table := mustTable(t, l, "jobs", 2)
	var keys []string
	for n := range deleted {
		keys = append(keys, fmt.Sprintf("job-%06d", n))
	}
	put(t, l, table, keys...)
	require.Empty(t, rows(t, table.Scan(t.Context(), KeyRange{})))
	for n := range 100 {
		job, in := fmt.Sprintf("job-%06d", deleted+n), KeyRange{Reverse: n%2 == 1}
		put(t, l, table, job+"=v")
		before := storeOf(l).Metrics().RowKeysScanned
		require.Equal(t, []string{job + "=v"}, rows(t, table.Scan(t.Context(), in)))
		require.NoError(t, l.Update(t.Context(), func(tx *Tx) error {
			require.Equal(t, []string{job + "=v"}, rows(t, tx.Scan(table, in)))
			return tx.Delete(table, []byte(job))
		}))
		require.Less(t, storeOf(l).Metrics().RowKeysScanned-before, uint64(deleted/10), job)
	}
}
