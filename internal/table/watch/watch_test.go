package watch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// memPartition is a partition in memory.
type memPartition struct {
	engine.Partition
	mu        sync.Mutex
	batches   [][]byte
	keys      []string // by offset
	readers   map[*memReader]bool
	reads     int
	broken    base.Offset // reads below it fail
	leaderEnd base.Offset // if above the local end
}

var errBroken = errors.New("broken")

func (p *memPartition) append(t *testing.T, valueBytes int, keys ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var b recordbatch.Builder
	for _, key := range keys {
		require.NoError(t, b.Append(1, []byte(key), make([]byte, valueBytes), nil))
	}
	batch, err := b.Finish(recordbatch.FinishOptions{BaseOffset: base.Offset(len(p.keys)), ProducerID: recordbatch.NoProducerID})
	require.NoError(t, err)
	p.batches, p.keys = append(p.batches, batch), append(p.keys, keys...)
	for r := range p.readers {
		base.Signal(r.wake)
	}
}

func (p *memPartition) HighWatermark() base.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return base.Offset(len(p.keys))
}

func (p *memPartition) StableEnd(context.Context) (base.Offset, error) {
	return max(p.HighWatermark(), p.leaderEnd), nil
}

func (*memPartition) Opened() engine.LocalReplica { return new(store.Partition) }

func (p *memPartition) Reader(wake chan<- struct{}, _ int, _ bool) (engine.Reader, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &memReader{p: p, wake: wake}
	p.readers[r] = true
	return r, nil
}

type memReader struct {
	engine.Reader
	p    *memPartition
	wake chan<- struct{}
}

func (r *memReader) AtEnd(at base.Offset) bool   { return at >= r.HighWatermark() }
func (r *memReader) HighWatermark() base.Offset  { return r.p.HighWatermark() }
func (*memReader) Unstable() (base.Offset, bool) { return 0, false }
func (*memReader) LogStart() base.Offset         { return 0 }
func (*memReader) TombstonesFrom() base.Offset   { return 0 }

func (r *memReader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	if r.p.reads++; from < r.p.broken {
		return errBroken
	}
	for _, b := range r.p.batches {
		if h, _ := recordbatch.ParseHeader(b); h.LastOffset() >= from && f.Bytes < maxBytes {
			f.Batches, f.Bytes = append(f.Batches, b), f.Bytes+len(b)
		}
	}
	return nil
}

func (r *memReader) Close() {
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	delete(r.p.readers, r)
}

// fixture is a hub with one table.
type fixture struct {
	*Hub
	t      *testing.T
	table  Table
	parts  []*memPartition
	logged bytes.Buffer
}

func newFixture(t *testing.T, partitions, bufferBytes int) *fixture {
	x := &fixture{t: t, table: Table{Name: "t", Err: func() error { return nil }, Notify: func(chan<- struct{}) func() { return func() {} }}}
	labels := goroutine.NewLabels("")
	x.Hub = NewHub(Options{Closing: context.Background(), Begin: func(ctx context.Context) error { return ctx.Err() }, End: func() {},
		Fetched: func(int) {}, Logger: slog.New(slog.NewTextHandler(&x.logged, nil)), Labels: &labels, BufferBytes: bufferBytes})
	for range partitions {
		p := &memPartition{readers: make(map[*memReader]bool)}
		x.parts, x.table.Partitions = append(x.parts, p), append(x.table.Partitions, p)
	}
	t.Cleanup(func() {
		m := x.Metrics()
		require.Equal(t, Metrics{Overflows: m.Overflows}, m)
		for _, p := range x.parts {
			require.Empty(t, p.readers)
		}
	})
	return x
}

func (x *fixture) start(keys storetype.KeyRange, ends []base.Offset, from ...base.Offset) *Watcher {
	w, err := x.Watch(x.table)
	require.NoError(x.t, err)
	x.t.Cleanup(w.Close)
	require.NoError(x.t, w.Start(keys, from, make([]base.Offset, len(from)), ends))
	return w
}

func prefix(s string) storetype.KeyRange {
	return storetype.KeyRange{From: []byte(s), To: []byte(s + "\xff")}
}

// Watchers of any speed and start get each record of their range once and in order, with cursors that
// never pass a record still to come, although their records far exceed the budget.
func TestWatchersModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, budget = 3, 8 << 10
		rnd := rand.New(rand.NewPCG(testenv.Seed(), 1))
		x := newFixture(t, partitions, budget)
		ctx, cancel := context.WithCancel(t.Context())
		var loops sync.WaitGroup
		watch := func() {
			keys, pause := storetype.KeyRange{}, time.Duration(rnd.IntN(3)*rnd.IntN(40))*time.Millisecond
			if rnd.IntN(3) > 0 {
				keys = storetype.KeyRange{From: []byte{byte('a' + rnd.IntN(5))}, To: []byte{byte('c' + rnd.IntN(6))}}
			}
			var at, ends []base.Offset
			for _, p := range x.parts {
				ends = append(ends, p.HighWatermark())
				at = append(at, base.Offset(rnd.IntN(int(p.HighWatermark())+1)))
			}
			w, reached := x.start(keys, slices.Clone(ends), at...), 0
			// passed checks that the range has no further record below an offset.
			passed := func(n int32, to base.Offset) {
				p := x.parts[n]
				p.mu.Lock()
				defer p.mu.Unlock()
				for ; at[n] < to; at[n]++ {
					assert.False(t, keys.Contains([]byte(p.keys[at[n]])), "partition %d offset %d was skipped", n, at[n])
				}
			}
			loops.Go(func() {
				for {
					event, r, err := w.Next(ctx)
					if err != nil {
						assert.ErrorIs(t, err, context.Canceled)
						break
					}
					assert.LessOrEqual(t, x.Metrics().BufferedBytes, int64(budget))
					if event == Changed {
						assert.True(t, keys.Contains(r.Key))
						assert.GreaterOrEqual(t, r.Offset, at[r.Partition])
						passed(r.Partition, r.Offset)
						at[r.Partition]++
						time.Sleep(pause)
						continue
					}
					w.Cursors(func(n int32, c Cursor) {
						passed(n, c.Next)
						assert.LessOrEqual(t, c.Seen, c.Next)
						assert.True(t, event != Reached || c.Next >= ends[n])
					})
					if event == Reached {
						reached++
					}
				}
				assert.Equal(t, 1, reached)
				for n, p := range x.parts {
					assert.Equal(t, p.HighWatermark(), at[n], "the last event covers the whole partition")
				}
			})
		}
		for i := range testenv.Size(300, 1500) {
			if i%15 == 0 {
				watch()
			}
			var keys []string
			for range 1 + rnd.IntN(8) {
				keys = append(keys, string(rune('a'+rnd.IntN(8))))
			}
			valueBytes := rnd.IntN(100)
			if i%100 == 50 {
				valueBytes = 2 * budget
			}
			x.parts[rnd.IntN(partitions)].append(t, valueBytes, keys...)
			time.Sleep(time.Duration(rnd.IntN(20)) * time.Millisecond)
		}
		time.Sleep(time.Hour)
		cancel()
		loops.Wait()
		require.Positive(t, x.Metrics().Overflows)
		require.Contains(t, x.logged.String(), `table watcher is slow; it rereads changes from the log" topic=t`)
	})
}

// A write is read once and signals only the watchers of its key. Blocked watchers lose their queues, and
// cause no reads by the others.
func TestWriteWakesOnlyItsWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1, 64<<10)
		var blocked []*Watcher
		for i := range 100 {
			blocked = append(blocked, x.start(prefix(fmt.Sprintf("%d/", i)), nil, 0))
		}
		x.parts[0].append(t, 1, "7/a")
		synctest.Wait()
		for i, w := range blocked {
			require.Equal(t, i == 7, len(w.wake) > 0)
		}
		fast := x.start(storetype.KeyRange{}, nil, 1)
		for i := range 500 {
			x.parts[0].append(t, 1000, fmt.Sprintf("%d/a", i%100))
			_, r, err := fast.Next(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, i+1, r.Offset)
		}
		synctest.Wait()
		require.Equal(t, 501, x.parts[0].reads)
		require.Len(t, x.parts[0].readers, 1)
		require.Positive(t, x.Metrics().Overflows)
	})
}

// The rate of Advanced events does not grow with the number of watchers.
func TestProgressRateIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const watchers, seconds = 3000, 7
		x := newFixture(t, 1, BufferBytes)
		ctx, cancel := context.WithCancel(t.Context())
		var loops sync.WaitGroup
		var events atomic.Int64
		for range watchers {
			w := x.start(prefix("a"), nil, 0)
			loops.Go(func() {
				for _, _, err := w.Next(ctx); err == nil; _, _, err = w.Next(ctx) {
					events.Add(1)
				}
			})
		}
		for range 10 * seconds {
			x.parts[0].append(t, 1, "b")
			time.Sleep(100 * time.Millisecond)
		}
		cancel()
		loops.Wait()
		require.EqualValues(t, 2*watchers, events.Load())
	})
}

// An error of the feed ends the watchers that need the records, but not one that started after them.
func TestFeedErrorSparesWatchersAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1, BufferBytes)
		x.parts[0].broken = 2
		needs, ahead := x.start(storetype.KeyRange{}, nil, 0), x.start(storetype.KeyRange{}, nil, 2)
		x.parts[0].append(t, 1, "a", "b", "c")
		_, _, err := needs.Next(t.Context())
		require.ErrorIs(t, err, errBroken)
		_, r, err := ahead.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "c", string(r.Key))
	})
}

// A replica that does not advance is reported although its leader responds.
func TestMonitorReportsStuckReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2, BufferBytes)
		x.parts[1].leaderEnd = 1
		x.start(storetype.KeyRange{}, nil, 0, 0)
		time.Sleep(2*checkInterval + time.Second)
		require.Equal(t, 1, x.Metrics().StaleTables)
		require.Contains(t, x.logged.String(), `topic=t err="partition 1 stays at offset 0, but its leader has reached 1"`)
		x.parts[1].append(t, 1, "a")
		time.Sleep(checkInterval)
		require.Zero(t, x.Metrics().StaleTables)
	})
}

func TestRangeTreeModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(testenv.Seed(), 2))
	key := func() []byte { return []byte{byte(rnd.IntN(20))}[:min(1, rnd.IntN(10))] }
	var tree rangeTree
	var nodes []*rangeNode
	for range 2000 {
		if i := rnd.IntN(60); i < len(nodes) {
			tree.delete(nodes[i])
			nodes = slices.Delete(nodes, i, i+1)
		} else if keys := (storetype.KeyRange{From: key(), To: key()}); rnd.IntN(8) == 0 {
			nodes = append(nodes, tree.insert(storetype.KeyRange{From: keys.From}, new(Watcher)))
		} else {
			nodes = append(nodes, tree.insert(keys, new(Watcher)))
		}
		k, found := key(), map[*Watcher]int{}
		tree.containing(k, func(w *Watcher) { found[w]++ })
		for _, n := range nodes {
			if n.keys.Contains(k) {
				require.Equal(t, 1, found[n.watcher])
				delete(found, n.watcher)
			}
		}
		require.Empty(t, found)
	}
}

func TestRangeTreeVisitsFewNodes(t *testing.T) {
	const ranges = 10_000
	var tree rangeTree
	for i := range ranges {
		tree.insert(prefix(fmt.Sprintf("%05d/", i)), nil)
	}
	visited := 0
	for i := range ranges {
		visited += tree.containing(fmt.Appendf(nil, "%05d/a", i), func(*Watcher) {})
	}
	require.Less(t, visited/ranges, 100)
}
