package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// scannedTable is a standalone or replicated partition with rows.
type scannedTable struct {
	t        *testing.T
	p        *Partition
	r        *replica // nil if standalone
	producer int64
	now      int64
}

func forScannedTables(t *testing.T, run func(t *testing.T, x *scannedTable)) {
	t.Run("standalone", func(t *testing.T) {
		run(t, &scannedTable{t: t, p: tables(t, openMem(t, db.NewMemFS()), 1)[0]})
	})
	t.Run("replicated", func(t *testing.T) {
		r := newReplica(t, openMem(t, db.NewMemFS()), 16)
		r.createTable(7)
		run(t, &scannedTable{t: t, p: r.partition(7), r: r})
	})
}

// alternate returns each key followed by the value, as put expects.
func alternate(value string, keys []string) (kvs []string) {
	for _, k := range keys {
		kvs = append(kvs, k, value)
	}
	return kvs
}

// numbered returns the keys with numbers in [from, to).
func numbered(from, to int) (keys []string) {
	for i := from; i < to; i++ {
		keys = append(keys, fmt.Sprintf("job-%06d", i))
	}
	return keys
}

// set gives the keys a value; "-" deletes them.
func (x *scannedTable) set(value string, keys ...string) {
	if x.r != nil {
		x.r.put(x.p.id, alternate(value, keys)...)
	} else {
		put(x.t, x.p, alternate(value, keys)...)
	}
}

// begin is like set in a transaction, and returns the function that commits it.
func (x *scannedTable) begin(value string, keys ...string) (commit func()) {
	x.producer++
	producer := x.producer
	if x.r != nil {
		require.NoError(x.t, x.r.update(x.p.id, producer, 0, nil, alternate(value, keys)...))
		return func() { x.r.end(x.p.id, producer, 0, commits) }
	}
	appendTo(x.t, x.p, withEnded(keyed(x.t, recordbatch.FinishOptions{ProducerID: producer, Transactional: true}, 1, pairs(alternate(value, keys))...), -1))
	return func() { require.NoError(x.t, endTransaction(x.t, x.p, producer, -1, true).Err) }
}

func (x *scannedTable) trim(to base.Offset) {
	if x.r != nil {
		x.r.trim(x.p.id, to)
	} else {
		require.NoError(x.t, x.p.TrimTo(to))
	}
}

// compact turns the deleted rows into Pebble tombstones.
func (x *scannedTable) compact() {
	if x.r != nil {
		x.r.compact(x.p.id)
		return
	}
	for range 3 {
		x.now += 10
		_, err := x.p.Compact(x.t.Context(), CompactOptions{Now: x.now, DeleteRetention: time.Millisecond})
		require.NoError(x.t, err)
	}
}

// scan returns the first keys of a range in a view, or in a new view if v is nil.
func (x *scannedTable) scan(v *RowView, in storetype.KeyRange, most int) (keys []string) {
	if v == nil {
		v = x.p.store.RowView()
		defer v.Close()
	}
	for r, err := range v.Rows(x.p, in) {
		require.NoError(x.t, err)
		if keys = append(keys, string(r.Key)); len(keys) == most {
			break
		}
	}
	return keys
}

// visited returns how many Pebble keys the scans of fn step over.
func (x *scannedTable) visited(fn func()) int {
	before := x.p.store.counters.rowKeysScanned.Load()
	fn()
	return int(x.p.store.counters.rowKeysScanned.Load() - before)
}

// checkGaps checks the invariants of the partition's rowGaps.
func (x *scannedTable) checkGaps() {
	g := &x.p.rows.Load().gaps
	size := 0
	for i, gap := range g.list {
		if bytes.Compare(gap.from, gap.to) >= 0 || i > 0 && bytes.Compare(g.list[i-1].to, gap.from) > 0 {
			x.t.Fatalf("gap %d, [%q, %q), is empty or out of order", i, gap.from, gap.to)
		}
		size += gap.size()
	}
	require.Equal(x.t, size, g.bytes)
	require.LessOrEqual(x.t, size, gapsBytesMax)
}

// Taking the first job costs the same however many jobs were deleted before it.
func TestFirstRowSkipsDeletedRows(t *testing.T) {
	const old, rounds = 1000, 100
	for _, c := range []struct {
		name                       string
		reverse, compacted, behind bool
		backlog                    int
	}{
		{name: "empty"},
		{name: "backlog", backlog: 40},
		{name: "reverse", reverse: true},
		{name: "Pebble tombstones", compacted: true, backlog: 3},
		{name: "Pebble tombstones in reverse", compacted: true, reverse: true},
		{name: "views older than the last scan", behind: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			forScannedTables(t, func(t *testing.T, x *scannedTable) {
				in := storetype.KeyRange{Reverse: c.reverse}
				first := func() []string { return x.scan(nil, in, 1) }
				x.set("v", numbered(0, old+c.backlog)...)
				x.set("-", numbered(0, old)...)
				if c.compacted {
					pinned := x.p.store.RowView() // keeps Pebble from dropping its tombstones
					defer pinned.Close()
					x.set("-", "job-")
					x.compact()
					require.Less(t, countRows(t, x.p), 10)
				}
				require.GreaterOrEqual(t, x.visited(func() { first() }), old, "the first scan finds the gap")
				for i := old; i < old+rounds; i++ {
					job := numbered(i, i+1)
					x.set("v", numbered(i+c.backlog, i+c.backlog+1)...)
					require.Less(t, x.visited(func() { require.Equal(t, job, first()) }), 4*gapKeysMin, "job %d", i)
					v := x.p.store.RowView()
					x.set("-", job...)
					if c.behind {
						require.Empty(t, first())
						require.Less(t, x.visited(func() { require.Equal(t, job, x.scan(v, in, 1)) }), 4*gapKeysMin, "job %d", i)
					}
					require.NoError(t, v.Close())
				}
				require.Less(t, len(x.p.rows.Load().gaps.list), 2*gapSplitsMax)
			})
		})
	}
}

func TestScanSkipsOldVersions(t *testing.T) {
	forScannedTables(t, func(t *testing.T, x *scannedTable) {
		counters := numbered(0, 10)
		for i := range 200 {
			x.set(fmt.Sprint(i), counters...)
		}
		visited := x.visited(func() { require.Equal(t, counters, x.scan(nil, storetype.KeyRange{}, -1)) })
		require.LessOrEqual(t, visited, 3*len(counters))
	})
}

// A long run of puts on either side of the deleted rows does not displace their gap.
func TestGapsSurviveManyPuts(t *testing.T) {
	forScannedTables(t, func(t *testing.T, x *scannedTable) {
		x.set("-", numbered(3000, 6000)...)
		require.Empty(t, x.scan(nil, storetype.KeyRange{}, 0))
		below := numbered(0, 3000)
		slices.Reverse(below)
		x.set("v", append(below, numbered(6000, 9000)...)...)
		x.checkGaps()
		require.Less(t, len(x.p.rows.Load().gaps.list), 3*gapSplitsMax)
		require.Less(t, x.visited(func() {
			require.Equal(t, numbered(6000, 6001), x.scan(nil, storetype.KeyRange{From: []byte("job-003000")}, 1))
		}), gapKeysMin)
	})
}

// With random keys every put splits a gap. The gaps stay within their bound, and those that scans use
// are kept.
func TestGapsWithRandomKeys(t *testing.T) {
	forScannedTables(t, func(t *testing.T, x *scannedTable) {
		r := rand.New(rand.NewPCG(1, 0))
		random := func(n int) (keys []string) {
			for range n {
				keys = append(keys, fmt.Sprintf("%016x", r.Uint64()))
			}
			return keys
		}
		x.set("-", random(5000)...)
		require.Empty(t, x.scan(nil, storetype.KeyRange{}, 0))
		const rounds, backlog = 250, 10
		live := random(backlog)
		x.set("v", live...)
		visited := x.visited(func() {
			for range rounds {
				require.Equal(t, []string{slices.Min(live)}, x.scan(nil, storetype.KeyRange{}, 1))
				x.set("-", live[0])
				live = append(live[1:], random(1)...)
				x.set("v", live[backlog-1])
			}
		})
		require.Less(t, visited/rounds, gapKeysMin)

		x.set("v", random(4000)...)
		x.checkGaps()
		require.Greater(t, x.p.rows.Load().gaps.bytes, gapsBytesMax*9/10)
	})
}

// Views of every age see exactly their rows, whichever of them found the gaps.
func TestGapsModel(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		forScannedTables(t, func(t *testing.T, x *scannedTable) {
			r := rand.New(rand.NewPCG(seed, 5))
			type view struct {
				*RowView
				rows map[string]rowAt
			}
			rows := map[string]rowAt{}
			var views []view
			var commit func()
			mostGaps := 0
			for range 250 {
				from := r.IntN(200)
				keys, value := numbered(from, from+1+r.IntN(80)), "-"
				if r.IntN(3) > 0 {
					keys, value = keys[:min(len(keys), 1+r.IntN(4))], "v"
				}
				at := x.p.HighWatermark()
				apply := func() {
					for i, k := range keys {
						if was, ok := rows[k]; !ok || was.offset < at+base.Offset(i) {
							rows[k] = rowAt{at + base.Offset(i), value == "-"}
						}
					}
				}
				switch n := r.IntN(100); {
				case n < 60:
					x.set(value, keys...)
					apply()
				case n < 75 && commit == nil:
					end := x.begin(value, keys...)
					commit = func() { end(); apply(); commit = nil }
				case n < 75:
					commit()
				case n < 90:
					if views = append(views, view{x.p.store.RowView(), maps.Clone(rows)}); len(views) > 4 {
						i := r.IntN(len(views))
						require.NoError(t, views[i].Close())
						views = slices.Delete(views, i, i+1)
					}
				case n < 95 && commit == nil:
					x.trim(x.p.LogStart() + base.Offset(r.Int64N(int64(at-x.p.LogStart())+1)))
				case n < 97:
					x.compact()
				}

				in, most := storetype.KeyRange{Reverse: r.IntN(2) == 0}, []int{1, 10, 1000}[r.IntN(3)]
				if r.IntN(2) == 0 {
					in.From, in.To = []byte(numbered(from, from+1)[0]), fmt.Appendf(nil, "job-%06d", r.IntN(400))
				}
				want := func(rows map[string]rowAt) (keys []string) {
					for k, row := range rows {
						if !row.deleted && row.offset >= x.p.LogStart() && in.Contains([]byte(k)) {
							keys = append(keys, k)
						}
					}
					slices.SortFunc(keys, func(a, b string) int { return in.Compare([]byte(a), []byte(b)) })
					return keys[:min(len(keys), most)]
				}
				if i := r.IntN(len(views) + 2); i < len(views) {
					require.Equal(t, want(views[i].rows), x.scan(views[i].RowView, in, most))
				} else {
					require.Equal(t, want(rows), x.scan(nil, in, most))
				}
				x.checkGaps()
				mostGaps = max(mostGaps, len(x.p.rows.Load().gaps.list))
			}
			require.Positive(t, mostGaps)
		})
	})
}

// A gap that an old view finds does not hide a row that was put after the view was created, however many
// changes have followed.
func TestGapOfOldViewExcludesLaterPuts(t *testing.T) {
	for name, later := range map[string][]string{
		"few":       {"z"},
		"too many":  slices.Repeat([]string{"z"}, gapChangesMax+1),
		"forgotten": slices.Repeat([]string{strings.Repeat("z", changeBlockBytes/8)}, 17),
	} {
		t.Run(name, func(t *testing.T) {
			forScannedTables(t, func(t *testing.T, x *scannedTable) {
				x.set("-", numbered(0, 200)...)
				old := x.p.store.RowView()
				defer old.Close()
				x.set("v", "job-000100")
				x.set("-", later...)
				require.Empty(t, x.scan(old, storetype.KeyRange{To: []byte("z")}, 0))
				require.Equal(t, []string{"job-000100"}, x.scan(nil, storetype.KeyRange{}, 0))
			})
		})
	}
}

// A scan that reaches a deletion before it is published leaves it out of the gaps, so that later views
// also wait until it is durable.
func TestGapsExcludeUnpublishedDeletions(t *testing.T) {
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	x := &scannedTable{t: t, p: r.partition(7), r: r}
	deletes := keyed(t, nobody, r.now, pairs(alternate("-", numbered(0, 100)))...)
	c := r.command(7, r.save(7, deletes), deletes)
	a, err := r.s.BeginApply(r.id)
	require.NoError(t, err)
	defer a.end()
	_, _, err = a.Append(c)
	require.NoError(t, errors.Join(err, a.write(r.last)))
	for range 2 {
		v := r.s.RowView()
		require.Empty(t, x.scan(v, storetype.KeyRange{}, 0))
		require.Contains(t, v.ahead, x.p)
		require.NoError(t, v.Close())
	}
}

// Gaps that were found before a Raft snapshot, or by a view from before it, do not hide its rows.
func TestGapsDoNotOutliveImport(t *testing.T) {
	leader := newReplica(t, openMem(t, db.NewMemFS()), 16)
	leader.createTable(7)
	leader.put(7, "a", "1")
	leader.put(7, "b", "1")

	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	x := &scannedTable{t: t, p: r.partition(7), r: r}
	x.set("-", numbered(0, 100)...)
	old := r.s.RowView()
	defer old.Close()
	require.Empty(t, x.scan(nil, storetype.KeyRange{}, 0))
	applied, _, err := r.s.StageShard(16, bytes.NewReader(export(t, leader.s, 16)), nil, nil)
	require.NoError(t, err)
	require.NoError(t, r.s.InstallShard(16, applied))
	require.Empty(t, x.scan(old, storetype.KeyRange{}, 0))
	require.Equal(t, []string{"a", "b"}, x.scan(nil, storetype.KeyRange{}, 0))
}

// Each commit moves the only row, so every concurrent scan must find exactly one.
func TestGapsWithConcurrentWrites(t *testing.T) {
	forScannedTables(t, func(t *testing.T, x *scannedTable) {
		jobs := numbered(0, 300)
		x.set("-", jobs...)
		x.set("v", jobs[0])
		var done atomic.Bool
		var wg sync.WaitGroup
		for _, reverse := range []bool{false, true} {
			wg.Go(func() {
				for n := 0; n < 3000 && !done.Load(); n++ {
					if got := x.scan(nil, storetype.KeyRange{Reverse: reverse}, 0); len(got) != 1 {
						t.Errorf("rows are %v, want one", got)
						return
					}
				}
			})
		}
		r := rand.New(rand.NewPCG(testenv.Seed(), 0))
		for at, n := 0, 0; n < 1000; n++ {
			to := r.IntN(len(jobs))
			if kvs := []string{jobs[at], "-", jobs[to], "v"}; x.r != nil {
				x.r.put(7, kvs...)
			} else {
				put(t, x.p, kvs...)
			}
			at = to
		}
		done.Store(true)
		wg.Wait()
	})
}
