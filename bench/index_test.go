package bench

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
)

const (
	// indexRows is the size of the table, and ordersPerCustomer the result of one lookup.
	indexRows         = 1_000_000
	ordersPerCustomer = 20
	// indexCacheBytes is the cache of both systems, which the table fits in.
	indexCacheBytes = 512 << 20
)

// indexedOrder is a row. Its key and both indexed fields have 16 bytes.
type indexedOrder struct {
	Customer, SKU, Address string
	Cents                  int
	At                     time.Time
}

func orderKey(i int) string { return fmt.Sprintf("order-%010d", i) }

func customerName(i int) string { return fmt.Sprintf("customer-%07d", i) }

// newIndexedOrder returns the i-th of some rows. The orders of a customer are spread over the whole table.
func newIndexedOrder(i, rows int) indexedOrder {
	customer := i * 7919 % (rows / ordersPerCustomer)
	return indexedOrder{customerName(customer), fmt.Sprintf("sku-%012d", i%997), "1 Long Street, 12345 Some Town", i, time.Unix(int64(i), 0).UTC()}
}

type orderTable = leat.TypedTable[string, indexedOrder]

// orderStore is a directory with a table of orders.
type orderStore struct {
	dir  string
	rows int
}

func newOrderStore(b *testing.B, rows int) orderStore {
	s := orderStore{dataDir(b), rows}
	l, orders := s.open(b)
	for from := 0; from < rows; from += 1000 {
		must(b, l.Update(b.Context(), func(tx *leat.Tx) (err error) {
			for i := from; i < min(from+1000, rows) && err == nil; i++ {
				err = orders.PutTx(tx, orderKey(i), newIndexedOrder(i, rows))
			}
			return err
		}))
	}
	must(b, l.Close())
	return s
}

// open returns a Log that is closed when the benchmark ends.
func (s orderStore) open(b *testing.B) (*leat.Log, *orderTable) {
	l, err := leat.Open(b.Context(), leat.Config{Dir: s.dir, IndexBytes: 1 << 30, CacheBytes: indexCacheBytes, Logger: slog.New(slog.DiscardHandler)})
	must(b, err)
	b.Cleanup(func() { must(b, l.Close()) })
	orders, err := leat.OpenTable(b.Context(), l, "orders", leat.StringCodec(), leat.JSONCodec[indexedOrder](), leat.TopicConfig{})
	must(b, err)
	return l, orders
}

// buildIndexes builds the index by customer and, if n is 2, one by SKU. It returns the first.
func buildIndexes(b *testing.B, orders *orderTable, n int) *leat.Index[string, indexedOrder, string] {
	x := leat.NewIndex(orders, "customer", leat.StringCodec(), func(_ string, o indexedOrder) []string { return []string{o.Customer} })
	if n == 2 {
		leat.NewIndex(orders, "sku", leat.StringCodec(), func(_ string, o indexedOrder) []string { return []string{o.SKU} })
	}
	must(b, x.Sync(b.Context()))
	return x
}

func lookUpOrders(ctx context.Context, x *leat.Index[string, indexedOrder, string], customer int) error {
	rows, err := x.Equal(customerName(customer)).Page(ctx, ordersPerCustomer)
	if err == nil && len(rows) != ordersPerCustomer {
		err = fmt.Errorf("found %d orders", len(rows))
	}
	return err
}

// BenchmarkIndexLookup finds and decodes the orders of a random customer.
func BenchmarkIndexLookup(b *testing.B) {
	for _, rows := range []int{scaled(indexRows) / 10, scaled(indexRows)} {
		measure := func(system string, lookUp func(customer int) error) {
			for customer := range rows / ordersPerCustomer { // warms the caches
				must(b, lookUp(customer))
			}
			b.Run(fmt.Sprintf("rows=%d/system=%s", rows, system), func(b *testing.B) {
				for b.Loop() {
					must(b, lookUp(rand.IntN(rows/ordersPerCustomer)))
				}
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
			})
		}
		s := newOrderStore(b, rows)
		l, orders := s.open(b)
		x := buildIndexes(b, orders, 1)
		measure("leat", func(customer int) error { return lookUpOrders(b.Context(), x, customer) })
		must(b, l.Close())
		measure("sqlite", sqliteLookup(b, rows))
	}
}

// sqliteLookup fills a database, and returns a function that looks up a customer with a prepared statement.
func sqliteLookup(b *testing.B, rows int) func(customer int) error {
	db, err := sql.Open("sqlite3", filepath.Join(dataDir(b), "orders.db")+fmt.Sprint("?_journal=WAL&_sync=FULL&_cache_size=-", indexCacheBytes>>10))
	must(b, err)
	b.Cleanup(func() { must(b, db.Close()) })
	db.SetMaxOpenConns(1)
	tx, err := db.Begin()
	must(b, err)
	_, err = tx.Exec(`CREATE TABLE orders (id TEXT PRIMARY KEY, customer TEXT, body BLOB); CREATE INDEX by_customer ON orders (customer, id)`)
	must(b, err)
	insert, err := tx.Prepare(`INSERT INTO orders VALUES (?, ?, ?)`)
	must(b, err)
	for i := range rows {
		o := newIndexedOrder(i, rows)
		body, err := json.Marshal(o)
		must(b, err)
		_, err = insert.Exec(orderKey(i), o.Customer, body)
		must(b, err)
	}
	must(b, tx.Commit())
	query, err := db.Prepare(`SELECT id, body FROM orders WHERE customer = ? ORDER BY id LIMIT ?`)
	must(b, err)
	return func(customer int) error {
		found, err := query.Query(customerName(customer), ordersPerCustomer)
		if err != nil {
			return err
		}
		defer found.Close()
		var keys [ordersPerCustomer]string
		var orders [ordersPerCustomer]indexedOrder
		n := 0
		for ; found.Next(); n++ {
			var body sql.RawBytes
			if err := errors.Join(found.Scan(&keys[n], &body), json.Unmarshal(body, &orders[n])); err != nil {
				return err
			}
		}
		if n != ordersPerCustomer {
			return errors.Join(found.Err(), fmt.Errorf("found %d orders", n))
		}
		return found.Err()
	}
}

// BenchmarkIndexBuild compares building indexes at the start with one typed scan of the table.
func BenchmarkIndexBuild(b *testing.B) {
	s := newOrderStore(b, scaled(indexRows))
	heap := func() float64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for indexes, name := range []string{"scan", "one-index", "two-indexes"} {
		b.Run("op="+name, func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				l, orders := s.open(b)
				before := heap()
				b.StartTimer()
				if indexes == 0 {
					for _, err := range orders.All().Scan(b.Context()) {
						must(b, err)
					}
				} else {
					buildIndexes(b, orders, indexes)
				}
				b.StopTimer()
				if entries := float64(indexes * s.rows); entries > 0 {
					b.ReportMetric((heap()-before)/entries, "B/entry")
					b.ReportMetric(float64(l.Metrics().Tables.IndexBytes)/entries, "counted-B/entry")
				}
				must(b, l.Close())
			}
			b.ReportMetric(float64(b.N*s.rows)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}

// BenchmarkIndexPut has 64 callers give random orders another SKU. With indexes, a lookup runs every 10 ms.
func BenchmarkIndexPut(b *testing.B) {
	const callers = 64
	filled := newOrderStore(b, scaled(indexRows))
	for _, indexes := range []int{0, 2} {
		b.Run(fmt.Sprint("indexes=", indexes), func(b *testing.B) {
			s := orderStore{filepath.Join(dataDir(b), "copy"), filled.rows} // so that no run inherits the compactions of another
			must(b, os.CopyFS(s.dir, os.DirFS(filled.dir)))
			l, orders := s.open(b)
			var x *leat.Index[string, indexedOrder, string]
			if indexes > 0 {
				x = buildIndexes(b, orders, indexes)
			}
			b.ResetTimer()
			var started atomic.Int64
			var tasks errgroup.Group
			for range callers {
				tasks.Go(func() (err error) {
					for err == nil && started.Add(1) <= int64(b.N) {
						i := rand.IntN(s.rows)
						o := newIndexedOrder(i, s.rows)
						o.SKU = fmt.Sprintf("sku-%012d", rand.IntN(997))
						err = orders.Put(b.Context(), orderKey(i), o)
					}
					return err
				})
			}
			tasks.Go(func() (err error) {
				for ; x != nil && err == nil && started.Load() < int64(b.N); time.Sleep(10 * time.Millisecond) {
					err = lookUpOrders(b.Context(), x, rand.IntN(s.rows/ordersPerCustomer))
				}
				return err
			})
			must(b, tasks.Wait())
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
			b.StopTimer()
			must(b, l.Close())
		})
	}
}
