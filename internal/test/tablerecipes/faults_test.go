package tablerecipes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

const nodes = 3

// app holds the handles of all recipes on one node.
type app struct {
	log    *leat.Log
	shop   Shop
	inbox  Inbox
	bank   Bank
	views  *leat.TypedTopic[string, time.Time]
	counts *leat.TypedTable[Window, int]
	prices *leat.TypedTable[string, int]
	names  *leat.TypedTable[string, string]
	orders *leat.TypedTopic[string, string]
}

func openTable[K, V any](t *testing.T, l *leat.Log, name string, keys leat.Codec[K], values leat.Codec[V], cfg leat.TopicConfig) *leat.TypedTable[K, V] {
	table, err := leat.OpenTable(t.Context(), l, name, keys, values, cfg)
	require.NoError(t, err)
	return table
}

func openTopic[V any](t *testing.T, l *leat.Log, name string, values leat.Codec[V]) *leat.TypedTopic[string, V] {
	topic, err := leat.OpenTopic(t.Context(), l, name, leat.StringCodec(), values, leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	return topic
}

func openBank(t *testing.T, l *leat.Log) Bank {
	accounts, err := leat.OpenStreams(t.Context(), l, "events", leat.StringCodec(), leat.JSONCodec[Payment](), leat.TopicConfig{Partitions: 12})
	require.NoError(t, err)
	return Bank{l, accounts}
}

func openApp(t *testing.T, l *leat.Log) *app {
	text, cfg := leat.StringCodec(), leat.TopicConfig{Partitions: 3}
	expiring := leat.TopicConfig{Partitions: 3, RowTTL: 24 * time.Hour}
	openTopic(t, l, "invoices", text)
	return &app{
		log:    l,
		shop:   Shop{l, openTable(t, l, "stock", text, leat.JSONCodec[uint](), cfg), openTable(t, l, "sales", text, leat.JSONCodec[Order](), cfg)},
		inbox:  Inbox{l, openTable(t, l, "seen", text, text, expiring), openTopic(t, l, "webhooks", leat.BytesCodec())},
		bank:   openBank(t, l),
		views:  openTopic(t, l, "views", leat.JSONCodec[time.Time]()),
		counts: openTable(t, l, "counts", leat.TupleCodec[Window](), leat.JSONCodec[int](), expiring),
		prices: openTable(t, l, "prices", text, leat.JSONCodec[int](), cfg),
		names:  openTable(t, l, "names", text, text, cfg),
		orders: openTopic(t, l, "orders", text),
	}
}

// keysOf counts the committed records of a topic by key.
func keysOf(t *testing.T, l *leat.Log, topic string) map[string]int {
	c, err := l.NewConsumer(leat.Assign(topic))
	require.NoError(t, err)
	defer c.Close()
	keys := make(map[string]int)
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		keys[string(r.Key)]++
	}
	return keys
}

// The recipes keep their invariants while nodes are killed and isolated, and callers time out and retry
// on other nodes.
func TestRecipesWithFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), replicationtest.NewCluster(t, nodes, replicationtest.WithSeed(testenv.Seed()), leattest.WithConfig(func(c *leat.Config) {
			c.Groups.SessionTimeout, c.Groups.HeartbeatInterval = 6*time.Second, time.Second
		}))
		var apps [nodes]atomic.Pointer[app]
		for i := range apps {
			apps[i].Store(openApp(t, c.Node(i+1)))
		}
		const pause = 2 * time.Second
		rounds, first, minute := testenv.Size(6, 40), apps[0].Load(), time.Now().Truncate(time.Minute)
		stock := uint(rounds) // half of the orders
		require.NoError(t, errors.Join(first.shop.stock.Put(ctx, "lamp", stock), first.names.Put(ctx, "n", "0"), first.prices.Put(ctx, "a", 100)))
		for i := range rounds {
			_, viewErr := first.views.Produce(ctx, strconv.Itoa(i), minute)
			_, orderErr := first.orders.Produce(ctx, strconv.Itoa(i), "x"[:i%2])
			require.NoError(t, errors.Join(viewErr, orderErr))
		}
		c.SlowAll(replicationtest.Link{Latency: 2 * time.Millisecond})

		var callers, services sync.WaitGroup
		var streams atomic.Uint64
		// repeat has each of two callers complete a call in every round. The first attempt may time out
		// at any point of its commit.
		repeat := func(call func(ctx context.Context, a *app, caller, round int) error) {
			for caller := range 2 {
				rnd := rand.New(rand.NewPCG(testenv.Seed(), streams.Add(1)))
				callers.Go(func() {
					for round := range rounds {
						time.Sleep(pause)
						for try, timeout := 0, time.Duration(1+rnd.IntN(60))*time.Millisecond; ; try, timeout = try+1, 2*time.Second {
							ctx, cancel := context.WithTimeout(ctx, timeout)
							err := call(ctx, apps[rnd.IntN(nodes)].Load(), caller, round)
							if cancel(); err == nil || !assert.Less(t, try, 200, "no progress: %v", err) {
								break
							}
							time.Sleep(100 * time.Millisecond)
						}
					}
				})
			}
		}
		// counted counts a call's success, and accepts one error as final.
		counted := func(n *atomic.Int64, err, final error) error {
			if err == nil {
				n.Add(1)
			} else if errors.Is(err, final) {
				return nil
			}
			return err
		}
		var sold, withdrawn, renamed, deposits, depositTries atomic.Int64
		repeat(func(ctx context.Context, a *app, caller, round int) error {
			return counted(&sold, a.shop.sell(ctx, fmt.Sprint(caller, round), Order{"lamp", 1}), ErrOutOfStock)
		})
		repeat(func(ctx context.Context, a *app, _, round int) error {
			_, err := a.inbox.accept(ctx, strconv.Itoa(round), nil)
			return err
		})
		repeat(func(ctx context.Context, a *app, caller, round int) error {
			if caller == 0 {
				return a.bank.execute(ctx, "alice", Payment{fmt.Sprint("in", round), 2})
			}
			return counted(&withdrawn, a.bank.execute(ctx, "alice", Payment{fmt.Sprint("out", round), -3}), ErrOverdrawn)
		})
		var replaced sync.Map // the offsets that a rename has expected with success
		repeat(func(ctx context.Context, a *app, _, _ int) error {
			row, _, err := a.names.GetRecord(ctx, "n")
			if err != nil {
				return err
			}
			if _, err = rename(ctx, a.log, a.names, "n", "x", row.Offset); err == nil {
				_, twice := replaced.LoadOrStore(row.Offset, nil)
				assert.False(t, twice, "two renames replaced offset %d", row.Offset)
			}
			return counted(&renamed, err, leat.ErrConflict)
		})
		var view PriceList
		repeat(func(ctx context.Context, a *app, caller, round int) error {
			if caller == 0 {
				sum, err := total(ctx, a.log, a.prices)
				assert.True(t, err != nil || sum == 100, "the total is %d", sum)
				return errors.Join(err, view.catchUp(ctx, a.prices))
			}
			depositTries.Add(1)
			return errors.Join(counted(&deposits, deposit(ctx, a.log), nil), a.log.Update(ctx, func(tx *leat.Tx) error {
				from, to := string(rune('a'+round)), string(rune('b'+round))
				n, ok, err := a.prices.GetTx(tx, from)
				if err != nil || !ok {
					return err
				}
				return errors.Join(a.prices.DeleteTx(tx, from), a.prices.PutTx(tx, to, n))
			}))
		})
		serving, stop := context.WithCancel(ctx)
		defer services.Wait()
		defer stop()
		serve := func(node int, run func(a *app) error) {
			services.Go(func() {
				for ; serving.Err() == nil; time.Sleep(time.Second) {
					_ = run(apps[node].Load()) // it ends with its node
				}
			})
		}
		serve(0, func(a *app) error {
			return a.views.Process(serving, "counter", func(tx *leat.Tx, view leat.TypedRecord[string, time.Time]) error {
				time.Sleep(pause) // so that the faults find it at work
				return count(tx, a.counts, view)
			})
		})
		serve(0, func(a *app) error { return bill(serving, a.log) })

		for i := range rounds / 3 {
			node := 1 + i%nodes
			time.Sleep(pause + 10*time.Millisecond)
			if i%2 == 0 {
				c.Kill(node)
				time.Sleep(pause)
				c.Start(node)
				apps[node-1].Store(openApp(t, c.Node(node)))
			} else {
				c.Isolate(node)
				time.Sleep(2 * pause)
				c.Heal()
			}
		}
		callers.Wait()

		a := apps[2].Load()
		var counts map[string]int
		for deadline := time.Now().Add(5 * time.Minute); len(counts) < rounds || len(keysOf(t, a.log, "invoices")) < rounds/2; time.Sleep(pause) {
			require.True(t, time.Now().Before(deadline), "Process has not finished: %v", counts)
			counts = make(map[string]int)
			for row, err := range a.counts.All().Scan(ctx) {
				require.NoError(t, err)
				counts[row.Key.Page] = row.Value
			}
		}
		for name, keys := range map[string]map[string]int{"counts": counts, "webhooks": keysOf(t, a.log, "webhooks"),
			"invoices": keysOf(t, a.log, "invoices"), "dead letters": keysOf(t, a.log, "dlq.billing")} {
			for key, n := range keys {
				require.Equal(t, 1, n, "%s: key %s", name, key)
			}
		}
		require.Len(t, keysOf(t, a.log, "webhooks"), rounds)

		require.EqualValues(t, stock, sold.Load())
		require.Len(t, keysOf(t, a.log, "sales"), int(stock))

		balance, payments := 0, 0
		for e, err := range a.bank.accounts.Read(ctx, "alice", 0) {
			payments++
			require.NoError(t, err)
			balance += e.Value.Cents
			require.GreaterOrEqual(t, balance, 0, "version %d", e.Key.Version)
		}
		require.Equal(t, rounds+int(withdrawn.Load()), payments)
		require.Positive(t, renamed.Load())

		accounts := openTable(t, a.log, "accounts", leat.StringCodec(), leat.JSONCodec[struct{ Cents int64 }](), leat.TopicConfig{})
		alice, _, err := accounts.Get(ctx, "alice")
		require.NoError(t, err)
		require.True(t, deposits.Load() <= alice.Cents/100 && alice.Cents/100 <= depositTries.Load())

		want := map[string]int{string(rune('a' + rounds)): 100}
		require.NoError(t, view.catchUp(ctx, a.prices))
		require.Equal(t, want, view.prices)
		require.NoError(t, view.catchUp(ctx, openTable(t, a.log, "empty", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})))
		require.Empty(t, view.prices, "an invalid position rebuilds the view")
	})
}

// Window and count give the test a Process that reads and writes rows.
type Window struct {
	Page  string
	Start time.Time
}

func count(tx *leat.Tx, counts *leat.TypedTable[Window, int], view leat.TypedRecord[string, time.Time]) error {
	w := Window{view.Key, view.Value.Truncate(time.Minute)}
	n, _, err := counts.GetTx(tx, w)
	if err != nil {
		return err
	}
	return counts.PutTx(tx, w, n+1)
}
