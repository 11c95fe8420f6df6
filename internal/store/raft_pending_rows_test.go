package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// Neither the commit of a transaction nor the validation of a range against it visits the keys of the
// producer's earlier transactions.
func TestPendingRowsSkipEarlierTransactions(t *testing.T) {
	const many = pendingRowsBytesMax / pendingRowBytes
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	x := &scannedTable{t: t, p: r.partition(7), r: r}
	validate := func(from, to string) error {
		read := storetype.RangeCondition{Newest: x.p.HighWatermark() - 1, Keys: []storetype.KeyRange{{From: []byte(from), To: []byte(to)}}}
		return x.p.Validate(Validation{Producer: -1, Ranges: &read})
	}
	for epoch, keys := range [][]string{numbered(0, many), {"a", "z"}} {
		require.NoError(t, r.update(7, 1, int16(epoch), nil, alternate("v", keys)...))
		require.NoError(t, x.p.validLocks())
		visited := x.visited(func() {
			require.ErrorIs(t, validate(keys[1], keys[1]+"\x00"), storetype.ErrRowChanged)
			require.NoError(t, validate(keys[0]+"\x00", keys[1]))
			r.end(7, 1, int16(epoch), commits)
		})
		require.LessOrEqual(t, visited, 4*len(keys))
	}
	require.Len(t, x.scan(nil, storetype.KeyRange{}, 0), many+2)
}

// Activity visits neither deleted rows nor the keys of earlier transactions, and reports the state of its
// view even if the partition is ahead.
func TestActivitySkipsDeletedRows(t *testing.T) {
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	x := &scannedTable{t: t, p: r.partition(7), r: r}
	require.NoError(t, r.update(7, 1, 0, nil, alternate("-", numbered(0, 1000))...))
	r.end(7, 1, 0, commits)
	since := x.p.HighWatermark() - 1
	view := func() *RowView {
		v := x.p.store.RowView()
		t.Cleanup(func() { require.NoError(t, v.Close()) })
		return v
	}
	x.set("v", "z")
	unrelated := view()
	require.NoError(t, r.update(7, 1, 1, nil, "k", "v"))
	pending := view()
	check := func(v *RowView, want RowActivity) {
		t.Helper()
		require.Less(t, x.visited(func() {
			got, err := v.Activity(x.p, []storetype.KeyRange{{To: []byte("l")}}, since)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}), 10)
	}
	check(unrelated, RowActivity{Pending: -1})
	check(pending, RowActivity{Pending: since + 2})
	r.end(7, 1, 1, commits)
	check(unrelated, RowActivity{Pending: -1})
	check(pending, RowActivity{Pending: since + 2})
	check(view(), RowActivity{Changed: true, Pending: -1})

	// With too many keys to look up, it scans the ranges.
	since = x.p.HighWatermark() - 1
	require.NoError(t, r.update(7, 1, 2, nil, alternate("v", numbered(0, pendingRowsBytesMax/pendingRowBytes))...))
	pending = view()
	for _, end := range []func(){func() {}, func() { r.end(7, 1, 2, commits) }} {
		end()
		got, err := pending.Activity(x.p, []storetype.KeyRange{{}}, since)
		require.NoError(t, err)
		require.Equal(t, RowActivity{Pending: since + 1}, got)
	}
}
