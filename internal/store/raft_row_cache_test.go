package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
)

// requireLookupsMatchScans compares a view's lookups, which use the cache, with its scans, which do not.
// It returns the number of cache hits.
func requireLookupsMatchScans(t *testing.T, v *RowView, p *Partition, keys ...string) (hits int) {
	t.Helper()
	for _, key := range keys {
		want, err := readRows(v, p, []byte(key), []byte(key+"\x00"))
		require.NoError(t, err)
		var got []keyValue
		row, ok, err := v.Row(p, []byte(key))
		require.NoError(t, err)
		if ok {
			got = []keyValue{{key, string(row.Value), row.Offset}}
		}
		require.Equal(t, want, got)
		if _, hit := v.cachedReplicatedRow(p, []byte(key)); hit {
			hits++
		}
	}
	return hits
}

// requireRowsMatchScans compares the results of Partition.Row, which uses and fills the cache, with scans.
func requireRowsMatchScans(t *testing.T, p *Partition, keys ...string) {
	t.Helper()
	v := p.store.RowView()
	defer func() { require.NoError(t, v.Close()) }()
	for _, key := range keys {
		want, err := readRows(v, p, []byte(key), []byte(key+"\x00"))
		require.NoError(t, err)
		var got []keyValue
		row, ok, err := p.Row([]byte(key))
		require.NoError(t, err)
		if ok {
			got = []keyValue{{key, string(row.Value), row.Offset}}
		}
		require.Equal(t, want, got)
	}
}

func TestReplicatedRowCacheServesOldViews(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 1))
		r := newReplica(t, openMem(t, db.NewMemFS()), 16)
		r.createTable(7)
		p, keys, hits := r.partition(7), numbered(0, 6), 0
		views := []*RowView{r.s.RowView()}
		for step := range int16(150) {
			key := keys[rng.IntN(len(keys))]
			value := []string{"-", fmt.Sprint(step), fmt.Sprint(step), strings.Repeat("x", 20*int(step))}[rng.IntN(4)]
			switch op := rng.IntN(20); {
			case op < 12:
				row, ok, err := p.Row([]byte(key))
				require.NoError(t, err)
				if !ok {
					row.Offset = -1
				}
				require.NoError(t, r.update(7, 1, step, wasRead(key, int(row.Offset)), key, "overwritten", key, value))
				if op < 9 {
					r.end(7, 1, step, commits)
				} else {
					r.end(7, 1, step, aborts)
				}
			case op < 18:
				r.put(7, key, value)
			case op < 19:
				r.save(0, nil)
				r.apply(func(a *Apply) {
					_, err := a.Trim(7, p.HighWatermark())
					require.NoError(t, err)
				})
			default:
				x := keyed(t, nobody, r.now, pairs([]string{key, "discarded"})...)
				a, err := r.s.BeginApply(r.id)
				require.NoError(t, err)
				_, _, err = a.Append(AppendCommand{Partition: 7, Position: r.last + 1, Batch: x.Batch, Header: x.Header})
				require.NoError(t, err)
				requireRowsMatchScans(t, p, key)
				require.NoError(t, a.Discard())
			}
			requireRowsMatchScans(t, p, keys[rng.IntN(len(keys))])
			if views = append(views, r.s.RowView()); len(views) > 4 {
				require.NoError(t, views[0].Close())
				views = views[1:]
			}
			for _, v := range views {
				hits += requireLookupsMatchScans(t, v, p, keys...)
			}
		}
		require.Greater(t, hits, 100)
	})
}

func TestReplicatedRowCacheAfterRaftSnapshot(t *testing.T) {
	t.Parallel()
	source, r := newReplica(t, openMem(t, db.NewMemFS()), 16), newReplica(t, openMem(t, db.NewMemFS()), 16)
	for _, r := range []*replica{source, r} {
		r.createTable(7)
		require.NoError(t, r.update(7, 1, 0, wasRead("a", -1), "a", "old"))
		r.end(7, 1, 0, commits)
	}
	source.put(7, "a", "new", "b", "new")
	before := r.s.RowView()
	require.Equal(t, 2, requireLookupsMatchScans(t, before, r.partition(7), "a", "b"))

	applied, _, err := r.s.StageShard(16, bytes.NewReader(export(t, source.s, 16)), nil, nil)
	require.NoError(t, err)
	require.NoError(t, r.s.InstallShard(16, applied))
	for _, v := range []*RowView{before, r.s.RowView()} {
		require.Zero(t, requireLookupsMatchScans(t, v, r.partition(7), "a", "b"))
	}
	requireRowsMatchScans(t, r.partition(7), "a", "b")
	require.Equal(t, 2, requireLookupsMatchScans(t, r.s.RowView(), r.partition(7), "a", "b"))
}

// A reader misses the cache, and reads a row while an Apply changes it. It must not cache the old value.
func TestReplicatedRowCacheBesideAnApply(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	p, keys := r.partition(7), numbered(0, 2000)
	var current atomic.Int32
	var reader errgroup.Group
	reader.Go(func() (err error) {
		for i := current.Load(); i >= 0 && err == nil; i = current.Load() {
			r.s.rows.cache.Forget(0)
			_, _, err = p.Row([]byte(keys[i]))
			for current.Load() == i && p.HighWatermark() > base.Offset(i) { // keeps what it has cached
				runtime.Gosched()
			}
			runtime.Gosched()
		}
		return err
	})
	defer func() {
		current.Store(-1)
		require.NoError(t, reader.Wait())
	}()
	for i, key := range keys {
		current.Store(int32(i))
		r.put(7, key, "new")
		requireRowsMatchScans(t, p, key)
	}
}
