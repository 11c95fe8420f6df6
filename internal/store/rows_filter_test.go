package store

import (
	"bytes"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
)

// filteredTable is a standalone or replicated table, whose lookups do not profit from the row cache.
type filteredTable struct {
	t *testing.T
	s *Store
	p *Partition
	r *replica // nil if it is standalone
}

func eachFilteredTable(t *testing.T, run func(t *testing.T, f func(*testing.T)), test func(x *filteredTable)) {
	for _, replicated := range []bool{false, true} {
		t.Run(map[bool]string{false: "standalone", true: "replicated"}[replicated], func(t *testing.T) {
			run(t, func(t *testing.T) {
				x := &filteredTable{t: t, s: openMem(t, db.NewMemFS())}
				if replicated {
					x.r = newReplica(t, x.s, 16)
					x.r.createTable(7)
					x.p = x.r.partition(7)
				} else {
					x.p = tables(t, x.s, 1)[0]
				}
				test(x)
			})
		})
	}
}

func directly(t *testing.T, f func(*testing.T)) { f(t) }

func (x *filteredTable) put(value string, keys ...string) {
	if x.r != nil {
		x.r.put(x.p.id, alternate(value, keys)...)
	} else {
		put(x.t, x.p, alternate(value, keys)...)
	}
}

// found returns how many of the keys have a row, which a view and Partition.Row must agree on.
func (x *filteredTable) found(keys ...string) (n int) {
	x.t.Helper()
	v := x.s.RowView()
	defer func() { require.NoError(x.t, v.Close()) }()
	for _, key := range keys {
		x.s.rows.cache.Forget(latestRows)
		_, inView, err := v.Row(x.p, []byte(key))
		require.NoError(x.t, err)
		_, ok, err := x.p.Row([]byte(key))
		require.NoError(x.t, err)
		require.Equal(x.t, ok, inView, key)
		if ok {
			n++
		}
	}
	return n
}

// missesOf looks up keys without a row, and returns how often that has read the database.
func (x *filteredTable) missesOf(keys ...string) int64 {
	x.t.Helper()
	r := x.p.rows.Load()
	r.misses.Store(0)
	require.Zero(x.t, x.found(keys...))
	return r.misses.Load()
}

func (x *filteredTable) build() error {
	r := x.p.rows.Load()
	r.misses.Store(1 << 40)
	return x.p.buildRowFilter(r)
}

func TestMissesGiveATableAFilterThatGrowsWithIt(t *testing.T) {
	eachFilteredTable(t, synctest.Test, func(x *filteredTable) {
		const absent = 1 << 19
		few := numbered(absent, absent+100)
		miss := func() {
			require.Zero(x.t, x.found(numbered(absent, absent+missesPerCheck)...))
			synctest.Wait()
		}
		x.put("v", numbered(0, 1000)...)
		require.NoError(x.t, x.s.Flush())
		require.EqualValues(x.t, 200, x.missesOf(few...))
		miss()
		require.Less(x.t, x.missesOf(few...), int64(10))
		small := x.p.rows.Load().filter.Load()

		x.put("v", numbered(1000, 30_000)...)
		require.Greater(x.t, x.missesOf(few...), int64(100), "the filter is full")
		require.Equal(x.t, 200, x.found(numbered(900, 1100)...))
		miss()
		require.Greater(x.t, x.p.rows.Load().filter.Load().Bytes(), 10*small.Bytes())
		require.Less(x.t, x.missesOf(few...), int64(20))
		require.Equal(x.t, 200, x.found(numbered(900, 1100)...))
	})
}

func TestFiltersStayWithinTheirMemoryAndReturnIt(t *testing.T) {
	eachFilteredTable(t, directly, func(x *filteredTable) {
		const memory = 8 << 10
		x.s.rowFilters.init(memory)
		r := x.p.rows.Load()
		x.put("v", numbered(0, memory+1)...)
		require.NoError(x.t, x.build())
		require.Nil(x.t, r.filter.Load())
		require.Negative(x.t, r.misses.Load(), "the next attempt comes later")

		x.s.rowFilters.init(2 * memory)
		for range 2 { // the second filter gets the memory of the first
			require.NoError(x.t, x.build())
			require.EqualValues(x.t, 2*memory, r.filter.Load().Bytes())
			require.Zero(x.t, x.s.rowFilters.spare)
		}
		for range 2 {
			require.Zero(x.t, x.found(numbered(memory+1, memory+20)...))
			x.s.ReleaseIdle()
			require.NotNil(x.t, r.filter.Load())
		}
		x.s.ReleaseIdle()
		require.Nil(x.t, r.filter.Load())
		require.EqualValues(x.t, 2*memory, x.s.rowFilters.spare)
	})
}

func TestFilterDoesNotHideARemovedRowFromAnOlderView(t *testing.T) {
	eachFilteredTable(t, directly, func(x *filteredTable) {
		x.put("v", "gone")
		v := x.s.RowView()
		defer func() { require.NoError(x.t, v.Close()) }()
		// As compaction does after the row's tombstone.
		require.NoError(x.t, x.p.changeRows(func(b *kv.Batch) error { return b.Delete(keys.AppendRow(nil, x.p.id, []byte("gone"))) }))
		require.NoError(x.t, x.build())
		x.s.rows.cache.Forget(latestRows)
		require.Equal(x.t, "v", rowValue(x.t, v, x.p, "gone"))
	})
}

func TestFilterHasTheRowsOfACommitInProgress(t *testing.T) {
	eachFilteredTable(t, directly, func(x *filteredTable) {
		x.put("v", "first")
		var builder errgroup.Group
		require.NoError(x.t, x.p.changeRows(func(b *kv.Batch) error {
			_, err := x.p.setRow(b, keys.AppendRow(nil, x.p.id, []byte("late")), &layout.Row{Value: []byte("v")})
			builder.Go(x.build)
			for x.p.rows.Load().filter.Load() == nil {
				runtime.Gosched()
			}
			for range 100_000 { // a scan that did not wait for this commit would end meanwhile
				runtime.Gosched()
			}
			return err
		}))
		require.NoError(x.t, builder.Wait())
		require.Equal(x.t, 2, x.found("first", "late"))
	})
}

func TestFilterEndsWithARaftSnapshot(t *testing.T) {
	source, r := newReplica(t, openMem(t, db.NewMemFS()), 16), newReplica(t, openMem(t, db.NewMemFS()), 16)
	for _, r := range []*replica{source, r} {
		r.createTable(7)
		r.put(7, "a", "v")
	}
	source.put(7, "b", "v")
	x := &filteredTable{t: t, s: r.s, p: r.partition(7), r: r}
	require.NoError(t, x.build())
	require.Zero(t, x.missesOf("b"))

	applied, _, err := r.s.StageShard(16, bytes.NewReader(export(t, source.s, 16)), nil, nil)
	require.NoError(t, err)
	require.NoError(t, r.s.InstallShard(16, applied))
	x.p = r.partition(7)
	require.Equal(t, 2, x.found("a", "b"))
}
