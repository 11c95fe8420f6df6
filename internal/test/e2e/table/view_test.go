package table

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestViewWritesNothing(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 3)
		x.write(0, "t", "a", "1", "b", "2")
		ends := func() (all []leat.Offset) {
			time.Sleep(time.Second) // for the replicas
			infos, err := x.table(0, "t").Topic().PartitionInfos(x.ctx)
			require.NoError(t, err)
			for _, p := range infos {
				all = append(all, p.HighWatermark)
			}
			return all
		}
		before := ends()
		for node := range 3 {
			l, table, runs := x.node(node), x.table(node, "t"), 0
			var done *leat.Tx
			own := errors.New("own error")
			require.Equal(t, own, l.View(x.ctx, func(tx *leat.Tx) error {
				runs, done = runs+1, tx
				for _, err := range []error{tx.Put(table, []byte("a"), nil), tx.Delete(table, []byte("a")), tx.Produce(leat.Record{Topic: "t"}), tx.Mark(nil), tx.Ack(),
					tx.ExpectPartition(leat.TopicPartition{Topic: "t"}, 0)} {
					require.ErrorIs(t, err, leat.ErrReadOnlyTx)
				}
				got := ""
				for r, err := range tx.Scan(table, leat.KeyRange{}) {
					require.NoError(t, err)
					got += string(r.Value)
				}
				require.Equal(t, "12", got)
				require.ErrorIs(t, l.Close(), leat.ErrInCallback)
				return own
			}))
			require.Equal(t, 1, runs)
			_, _, err := done.Get(table, []byte("a"))
			require.ErrorIs(t, err, leat.ErrTxDone)
		}
		require.Equal(t, before, ends())
		require.ErrorContains(t, x.node(0).View(x.ctx, func(*leat.Tx) error { panic("broken") }), "broken")
		require.ErrorIs(t, x.node(0).View(x.ctx, nil), leat.ErrInvalidConfig)
	})
}

// In a cluster, the function's error may be due to inconsistent rows until they are validated.
func TestErrorOfUnvalidatedReadsDoesNotMatch(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.spread = true // so that some reads are remote
		x.create("left", 1)
		x.create("right", 1)
		l, tables := x.node(0), []*leat.Table{x.table(0, "left"), x.table(0, "right")}
		if x.cluster != nil {
			x.cluster.SlowAll(replicationtest.Link{Latency: 3 * time.Millisecond})
		}
		soldOut := errors.New("sold out")
		for _, call := range []func(context.Context, func(*leat.Tx) error) error{l.Update, l.View} {
			for _, left := range []time.Duration{time.Millisecond, -time.Millisecond} { // for the validation
				deadline := time.Now().Add(time.Second)
				ctx, cancel := context.WithDeadline(x.ctx, deadline)
				err := call(ctx, func(tx *leat.Tx) error {
					for _, table := range tables {
						_, _, err := tx.Get(table, []byte("k"))
						require.NoError(t, err)
					}
					time.Sleep(time.Until(deadline) - left)
					return soldOut
				})
				cancel()
				require.ErrorContains(t, err, "sold out")
				require.Equal(t, x.cluster == nil, errors.Is(err, soldOut), "%v", err)
				require.Equal(t, x.cluster != nil, errors.Is(err, context.DeadlineExceeded), "%v", err)
			}
		}
	})
}

// viewHistory checks reads of counters. Each counter has one writer, whose transactions store the next
// value in two tables and a topic.
type viewHistory struct {
	mu      sync.Mutex
	known   []int // the highest value that anybody has been told of
	started []int // the highest value whose commit has begun
	states  [][]int
}

func (h *viewHistory) raise(of []int, counter, value int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	of[counter] = max(of[counter], value)
}

func (h *viewHistory) load(of []int) []int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(of)
}

// Views are strictly serializable while Updates, a Kafka transaction, consumers and Gets run on all
// nodes, and a slow link delays replicas and markers. A standalone Get is linearizable too.
func TestViewHistory(t *testing.T) { testViewHistory(t, true, 3, 2) }

// In a cluster, the updates commit in one phase, and the Kafka client's transactions do not.
func TestViewHistoryInOneShard(t *testing.T) { testViewHistory(t, false, 1, 1) }

func testViewHistory(t *testing.T, spread bool, left, right int) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		const counters, kafkaCounter = 4, 3
		x.spread = spread
		x.create("left", left)
		x.create("right", right)
		events := leat.TopicConfig{Spread: spread}
		if x.cluster != nil && !spread {
			events.ReplicationFactor = 2 // that of the tables
		}
		_, err := x.node(0).CreateTopic(x.ctx, "events", events)
		require.NoError(t, err)
		var tables [3][2]*leat.Table
		for node := range tables {
			tables[node] = [2]*leat.Table{x.table(node, "left"), x.table(node, "right")}
		}
		client := x.transactional()
		if x.cluster != nil {
			x.cluster.SlowAll(replicationtest.Link{Latency: time.Millisecond})
			x.cluster.Slow(1, 2, replicationtest.Link{Latency: 15 * time.Millisecond, Jitter: 5 * time.Millisecond})
		}
		h := &viewHistory{known: make([]int, counters), started: make([]int, counters)}
		key := func(counter int) []byte { return []byte{byte(counter)} }
		number := func(value []byte) int {
			n, _ := strconv.Atoi(string(value)) // 0 without a row
			return n
		}
		ctx, stop := context.WithCancel(x.ctx)
		var writers, readers sync.WaitGroup
		defer readers.Wait()
		defer stop()
		seeds := rand.New(rand.NewPCG(testenv.Seed(), 2))
		pause := func(rng *rand.Rand, most int) {
			if x.cluster != nil {
				time.Sleep(time.Duration(rng.IntN(most)) * time.Millisecond)
			}
		}
		for counter := range counters {
			rng := rand.New(rand.NewPCG(seeds.Uint64(), 0))
			writers.Go(func() {
				for n := 1; n <= testenv.Size(10, 150); n++ {
					pause(rng, 400)
					h.raise(h.started, counter, n)
					var err error
					if k, v := key(counter), []byte(strconv.Itoa(n)); counter == kafkaCounter {
						err = errors.Join(client.BeginTransaction(), client.ProduceSync(ctx, &kgo.Record{Topic: "left", Key: k, Value: v},
							&kgo.Record{Topic: "right", Key: k, Value: v}, &kgo.Record{Topic: "events", Key: k, Value: v}).FirstErr(), client.EndTransaction(ctx, kgo.TryCommit))
					} else {
						err = x.node(counter).Update(ctx, func(tx *leat.Tx) error {
							return tx.Produce(leat.Record{Topic: "left", Key: k, Value: v}, leat.Record{Topic: "right", Key: k, Value: v}, leat.Record{Topic: "events", Key: k, Value: v})
						})
					}
					if !assert.NoError(t, err) {
						return
					}
					h.raise(h.known, counter, n)
				}
			})
		}
		// check verifies the values that a read returned, by counter; -1 stands for one that it did not read.
		check := func(name string, before, got []int) {
			after := h.load(h.started)
			for c, n := range got {
				if n >= 0 {
					assert.True(t, before[c] <= n && n <= after[c], "%s read %d of counter %d, want %d to %d", name, n, c, before[c], after[c])
					h.raise(h.known, c, n)
				}
			}
		}
		staleGets := 0
		for node := range 3 {
			l := x.node(node)
			loop := func(read func(rng *rand.Rand) error) {
				rng := rand.New(rand.NewPCG(seeds.Uint64(), 0))
				readers.Go(func() {
					for n := 0; n < testenv.Size(300, 3000) && ctx.Err() == nil; n++ {
						if err := read(rng); ctx.Err() == nil && !assert.NoError(t, err) {
							return
						}
						pause(rng, 40)
					}
				})
			}
			consumer, err := l.NewConsumer(leat.Assign("events"))
			require.NoError(t, err)
			readOne := func(counter, side int) error {
				before := h.load(h.known)
				r, _, err := tables[node][side].Get(ctx, key(counter))
				if err != nil {
					return err
				}
				if number(r.Value) < before[counter] {
					assert.NotNil(t, x.cluster, "stale Get on a standalone Log")
					h.mu.Lock()
					staleGets++
					h.mu.Unlock()
				}
				h.raise(h.known, counter, number(r.Value))
				return nil
			}
			viewOne := func(counter, side int) error {
				before, got, runs := h.load(h.known), slices.Repeat([]int{-1}, counters), 0
				err := l.View(ctx, func(tx *leat.Tx) error {
					value, _, err := tx.Get(tables[node][side], key(counter))
					got[counter], runs = number(value), runs+1
					return err
				})
				if err == nil {
					check("one Get", before, got)
					assert.LessOrEqual(t, runs, 2)
				}
				return err
			}
			loop(func(rng *rand.Rand) error { // a consumer of the event reads the row at once
				rs, err := consumer.Poll(ctx, 1)
				if err != nil {
					return err
				}
				counter, side := int(rs[0].Key[0]), rng.IntN(2)
				h.raise(h.known, counter, number(rs[0].Value))
				if rng.IntN(2) == 0 {
					return readOne(counter, side)
				}
				return viewOne(counter, side)
			})
			loop(func(rng *rand.Rand) error {
				return errors.Join(readOne(rng.IntN(counters), rng.IntN(2)), viewOne(rng.IntN(counters), rng.IntN(2)))
			})
			loop(func(rng *rand.Rand) error {
				before, side, both := h.load(h.known), rng.IntN(2), rng.IntN(2) == 0
				var scanned, got []int
				err := l.View(ctx, func(tx *leat.Tx) error {
					scanned, got = make([]int, counters), make([]int, counters)
					for r, err := range tx.Scan(tables[node][side], leat.KeyRange{}) {
						if err != nil {
							return err
						}
						scanned[r.Key[0]] = number(r.Value)
					}
					for c := 0; both && c < counters; c++ {
						value, _, err := tx.Get(tables[node][1-side], key(c))
						if got[c] = number(value); err != nil {
							return err
						}
					}
					return nil
				})
				if err != nil {
					return err
				}
				assert.True(t, !both || slices.Equal(scanned, got), "part of a transaction: %v and %v", scanned, got)
				check("Scan", before, scanned)
				h.mu.Lock()
				defer h.mu.Unlock()
				h.states = append(h.states, scanned)
				return nil
			})
		}
		writers.Wait()
		stop()
		readers.Wait()
		slices.SortFunc(h.states, slices.Compare)
		for i := 1; i < len(h.states); i++ {
			for c := range counters {
				require.LessOrEqual(t, h.states[i-1][c], h.states[i][c], "%v and %v have no serial order", h.states[i-1], h.states[i])
			}
		}
		require.NotEmpty(t, h.states)
		t.Logf("%d scans of %d states; %d stale Gets", len(h.states), len(slices.CompactFunc(h.states, slices.Equal)), staleGets)
	})
}

// A function runs again only for a write to what it has read, including a row that appeared and vanished.
func TestViewConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, true)
		x.create("t", 1)
		x.create("wide", 3) // adds other shards, so that a second look follows the write
		for node := range 3 {
			table, wide := x.table(node, "t"), x.table(node, "wide")
			for _, c := range []struct {
				keys   leat.KeyRange
				writes []string
				runs   int
			}{
				{leat.KeyRange{From: []byte("b")}, []string{"a", "2", "d", "2"}, 1},
				{leat.KeyRange{From: []byte("b")}, []string{"c", ""}, 2},
				{leat.KeyRange{From: []byte("b")}, []string{"b", "1", "b", ""}, 2},
				{leat.KeyRange{Reverse: true}, []string{"c", "2"}, 1},
				{leat.KeyRange{Reverse: true}, []string{"e", "1", "e", ""}, 2},
				{leat.KeyRange{To: []byte("a")}, []string{"x", "1", "x", ""}, 2},
			} {
				x.write(0, "t", "a", "1", "c", "1", "d", "1")
				runs := 0
				require.NoError(t, x.node(node).View(x.ctx, func(tx *leat.Tx) error {
					for _, err := range tx.Scan(table, c.keys) {
						require.NoError(t, err)
						break
					}
					if c.keys.To != nil {
						_, _, err := tx.Get(table, []byte("x"))
						require.NoError(t, err)
					}
					if runs++; runs == 1 {
						var wg sync.WaitGroup
						wg.Go(func() { x.write(node+1, "t", c.writes...) })
						wg.Wait()
					}
					for _, err := range tx.Scan(wide, leat.KeyRange{}) {
						require.NoError(t, err)
					}
					return nil
				}))
				if fixture.Dialed() { // the server validates the whole page that it has sent
					c.runs = 2
				}
				require.Equal(t, c.runs, runs, "node %d: %+v", node, c)
			}
		}
	})
}

// An Update returns although its marker cannot reach the partition. Get fails rather than miss the row, and View waits.
func TestViewWaitsForMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, true, leattest.WithConfig(func(c *leat.Config) { seam.Of(c).LowestVersion = true })) // without one-phase commits
		_, err := x.node(0).CreateTopic(x.ctx, "t", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true, ReplicationFactor: 1})
		require.NoError(t, err)
		id := x.cluster.Leader("t", 0)
		holder, writer, key := id-1, id%3, []byte("a")
		x.write(writer, "t", "a", "1")
		table := x.table(holder, "t")
		x.cluster.Slow(id, writer+1, replicationtest.Link{Latency: 20 * time.Millisecond})
		before := fixture.Bounds(t, table.Topic(), 0)
		var wg sync.WaitGroup
		wg.Go(func() { x.write(writer, "t", "a", "2") })
		for fixture.Bounds(t, table.Topic(), 0) == before { // until the partition has the batch
			time.Sleep(time.Millisecond)
		}
		x.cluster.CutOneWay(writer+1, id)
		x.cluster.CutOneWay((writer+1)%3+1, id) // the third node may become the coordinator
		wg.Wait()

		_, _, err = table.Get(context.Background(), key)
		require.ErrorAs(t, err, new(*leat.LeaderError))
		heal := time.AfterFunc(100*time.Millisecond, x.cluster.Heal)
		value, err := viewRow(x.ctx, x.node(holder), table, "a")
		require.NoError(t, err)
		require.Equal(t, "2", value)
		require.False(t, heal.Stop(), "View returned before the marker could arrive")

		x.cluster.Isolate(writer + 1)
		_, err = viewRow(context.Background(), x.node(writer), x.table(writer, "t"), "a")
		require.ErrorAs(t, err, new(*leat.LeaderError))
		x.cluster.Heal()
	})
}

func viewRow(ctx context.Context, l *leat.Log, table *leat.Table, key string) (string, error) {
	var value []byte
	err := l.View(ctx, func(tx *leat.Tx) (err error) {
		value, _, err = tx.Get(table, []byte(key))
		return err
	})
	return string(value), err
}

// In a cluster, an open Kafka transaction delays only the Views of its rows, until cancellation, Close or its end.
func TestViewWithOpenTransaction(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 1)
		x.write(0, "t", "a", "1", "b", "1")
		client := x.transactional()
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: []byte("a"), Value: []byte("2")}).FirstErr())
		for node := range 3 {
			table := x.table(node, "t")
			_, err := viewRow(x.ctx, x.node(node), table, "b")
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(x.ctx, 1500*time.Millisecond)
			defer cancel()
			value, err := viewRow(ctx, x.node(node), table, "a")
			if x.cluster == nil {
				require.NoError(t, err)
				require.Equal(t, "1", value)
				continue
			}
			require.ErrorAs(t, err, new(*leat.ContentionError))
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		if x.cluster != nil {
			var wg sync.WaitGroup
			l, table := x.node(1), x.table(1, "t")
			wg.Go(func() {
				_, err := viewRow(x.ctx, l, table, "a")
				assert.ErrorIs(t, err, leat.ErrClosed)
			})
			time.Sleep(100 * time.Millisecond)
			x.restart(1)
			wg.Wait()
		}
		require.NoError(t, client.EndTransaction(x.ctx, kgo.TryCommit))
		for node := range 3 {
			value, err := viewRow(x.ctx, x.node(node), x.table(node, "t"), "a")
			require.NoError(t, err)
			require.Equal(t, "2", value)
		}
	})
}

// A slow scan finishes on every node while each node moves money without pause.
func TestViewBesideBusyWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, true)
		x.create("t", 3)
		x.write(0, "t", "0", "0")
		x.cluster.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
		ctx, stop := context.WithCancel(x.ctx)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for w := range 6 {
			table := x.table(w, "t")
			writers.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					err := x.node(w).Update(ctx, func(tx *leat.Tx) error {
						return errors.Join(tx.Put(table, []byte{'+', byte(w)}, []byte(strconv.Itoa(n))), tx.Put(table, []byte{'-', byte(w)}, []byte(strconv.Itoa(-n))))
					})
					assert.True(t, err == nil || ctx.Err() != nil, "%v", err)
				}
			})
		}
		for node := range 3 {
			time.Sleep(100 * time.Millisecond)
			table, sum, runs := x.table(node, "t"), 0, 0
			require.NoError(t, x.node(node).View(x.ctx, func(tx *leat.Tx) error {
				sum, runs = 0, runs+1
				for r, err := range tx.Scan(table, leat.KeyRange{}) {
					if err != nil {
						return err
					}
					n, _ := strconv.Atoi(string(r.Value))
					sum += n
					time.Sleep(10 * time.Millisecond)
				}
				return nil
			}))
			require.Zero(t, sum)
			require.LessOrEqual(t, runs, 3)
		}
	})
}
