package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

const (
	// envRows is the number of rows in BenchmarkTableGet.
	envRows = "LEAT_BENCH_ROWS"
	// accounts is the number of rows that transactions choose from.
	accounts = 100_000
	// updateValueBytes is the size of row values and of input records.
	updateValueBytes = 200
	// rowCacheBytes is the cache budget per frequently read row. Half is for rows and half for
	// blocks.
	rowCacheBytes = 512
)

// openTables opens a log with a table and the given single-partition topics.
func openTables(b *testing.B, dir, table string, rowsMax, partitions int, topics ...string) (*leat.Log, *leat.Table) {
	b.Helper()
	ctx := context.Background()
	l, err := leat.Open(ctx, leat.Config{Dir: dir, CacheBytes: max(1<<30, int64(rowsMax)*rowCacheBytes)})
	must(b, err)
	b.Cleanup(func() { must(b, l.Close()) })
	_, err = l.CreateTopic(ctx, table, leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact, Table: true})
	if !errors.Is(err, leat.ErrTopicExists) {
		must(b, err)
	}
	for _, t := range topics {
		_, err := l.CreateTopic(ctx, t, leat.TopicConfig{Partitions: 1})
		must(b, err)
	}
	rows, err := l.Table(ctx, table)
	must(b, err)
	return l, rows
}

func accountKey(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// BenchmarkUpdate runs transactions that read and write a row and produce to three other topics,
// committing four batches atomically. Each caller runs its transactions serially.
func BenchmarkUpdate(b *testing.B) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d/system=leat", callers), func(b *testing.B) { benchUpdate(b, callers) })
	}
}

func benchUpdate(b *testing.B, callers int) {
	ctx := context.Background()
	topics := []string{"receipts", "mails", "audit"}
	l, rows := openTables(b, dataDir(b), "accounts", accounts, 1, topics...)
	latencies := make([]*Latencies, callers)
	shared := NewValues(updateValueBytes)
	var (
		done   atomic.Int64
		failed atomic.Pointer[error]
		wg     sync.WaitGroup
	)
	b.ReportAllocs()
	b.ResetTimer()
	for i := range callers {
		latencies[i] = NewLatencies()
		wg.Go(func() {
			values, rng := *shared, rand.New(rand.NewPCG(1, uint64(i)))
			values.pos = len(values.pool) / callers * i // each caller starts at a different position
			for done.Add(1) <= int64(b.N) && failed.Load() == nil {
				begin := time.Now()
				err := l.Update(ctx, func(tx *leat.Tx) error {
					key := accountKey(rng.IntN(accounts))
					if _, _, err := tx.Get(rows, key); err != nil {
						return err
					}
					for _, t := range topics {
						if err := tx.Produce(leat.Record{Topic: t, Key: key, Value: values.Next()}); err != nil {
							return err
						}
					}
					return tx.Put(rows, key, values.Next())
				})
				if err != nil {
					failed.CompareAndSwap(nil, &err)
					return
				}
				latencies[i].Record(time.Since(begin))
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	if err := failed.Load(); err != nil {
		b.Fatal(*err)
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "updates/s")
	all := NewLatencies()
	for _, l := range latencies {
		all.Merge(l)
	}
	all.Report(b)
}

// BenchmarkProcess consumes 200 B records. For each, it updates a row and produces a record.
func BenchmarkProcess(b *testing.B) {
	b.Run("system=leat", func(b *testing.B) {
		l, rows := openTables(b, dataDir(b), "accounts", accounts, 1, "orders", "invoices")
		p, err := l.NewProducer()
		must(b, err)
		values, rng := NewValues(updateValueBytes), rand.New(rand.NewPCG(1, 2))
		for range b.N {
			p.Produce(context.Background(), leat.Record{Topic: "orders", Key: accountKey(rng.IntN(accounts)), Value: values.Next()}, nil)
		}
		must(b, p.Flush(context.Background()))
		must(b, p.Close())

		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		b.ReportAllocs()
		cpu := startCPUMeter(b)
		b.ResetTimer()
		n := 0
		err = l.Process(ctx, "billing", []string{"orders"}, func(tx *leat.Tx, r leat.Record) error {
			if _, _, err := tx.Get(rows, r.Key); err != nil {
				return err
			}
			if err := tx.Put(rows, r.Key, r.Value[:100]); err != nil {
				return err
			}
			if n++; n == b.N {
				cancel() // all records are committed before Process returns
			}
			return tx.Produce(leat.Record{Topic: "invoices", Key: r.Key, Value: r.Value})
		})
		b.StopTimer()
		if !errors.Is(err, context.Canceled) || n != b.N {
			b.Fatalf("after %d of %d records: %v", n, b.N, err)
		}
		cpu.report(b, int64(b.N))
		reportRate(b, int64(b.N), int64(b.N)*updateValueBytes)
	})
}

// BenchmarkTableGet looks up 100 B rows serially. from=warm reads every row once first; from=cold
// first evicts the table from the page cache.
func BenchmarkTableGet(b *testing.B) {
	size := envInts(b, envRows, 1_000_000)[0]
	n := scaled(size)
	dir := dataDir(b)
	filled := false
	for _, from := range []string{"warm", "cold"} {
		b.Run(fmt.Sprintf("rows=%d/from=%s/system=leat", size, from), func(b *testing.B) {
			if !filled {
				fillTable(b, dir, n)
				filled = true
			}
			if from == "cold" {
				must(b, DropPageCache(dir))
			}
			ctx := context.Background()
			_, rows := openTables(b, dir, "accounts", n, 6)
			rng := rand.New(rand.NewPCG(1, 2))
			if from == "warm" { // load all rows into memory
				var halves sync.WaitGroup
				for i := range 2 {
					halves.Go(func() {
						for key := n * i / 2; key < n*(i+1)/2; key++ {
							if _, ok, err := rows.Get(ctx, accountKey(key)); err != nil || !ok {
								b.Errorf("row %d: %v, %v", key, ok, err)
								return
							}
						}
					})
				}
				halves.Wait()
			}
			b.ReportAllocs()
			cpu := startCPUMeter(b)
			for b.Loop() {
				if _, ok, err := rows.Get(ctx, accountKey(rng.IntN(n))); err != nil || !ok {
					b.Fatal(ok, err)
				}
			}
			cpu.report(b, int64(b.N))
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}

func fillTable(b *testing.B, dir string, n int) {
	b.Helper()
	ctx := context.Background()
	l, err := leat.Open(ctx, leat.Config{Dir: dir})
	must(b, err)
	_, err = l.CreateTopic(ctx, "accounts", leat.TopicConfig{Partitions: 6, CleanupPolicy: leat.Compact, Table: true})
	must(b, err)
	p, err := l.NewProducer()
	must(b, err)
	values := NewValues(100)
	for i := range n {
		p.Produce(ctx, leat.Record{Topic: "accounts", Key: accountKey(i), Value: values.Next()}, nil)
	}
	must(b, p.Flush(ctx))
	must(b, p.Close())
	must(b, l.Close())
}
