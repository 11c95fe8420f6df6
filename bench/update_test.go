package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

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

// tableNode is a standalone Log or a node of a cluster, with its handle of a table.
type tableNode struct {
	log  *leat.Log
	rows *leat.Table
}

// openTables opens a standalone Log with a table and the given single-partition topics.
func openTables(b *testing.B, dir, table string, rowsMax, partitions int, topics ...string) (*leat.Log, *leat.Table) {
	b.Helper()
	n := openTableNodes(b, 1, dir, table, rowsMax, partitions, topics...)[0]
	return n.log, n.rows
}

// openTableNodes is like openTables, but opens a cluster if there are several nodes. Every node has
// a replica of each partition.
func openTableNodes(b testing.TB, nodes int, dir, table string, rowsMax, partitions int, topics ...string) []tableNode {
	b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	configs := []leat.Config{{Dir: dir}}
	var err error
	if nodes > 1 {
		configs, err = leatNodes(dir, nodes)
		must(b, err)
	}
	for i := range configs {
		configs[i].CacheBytes = max(1<<30, int64(rowsMax)*rowCacheBytes)
	}
	in := &leatClusterInstance{logs: make([]*leat.Log, nodes)}
	b.Cleanup(func() { must(b, in.Close()) })
	must(b, in.openAll(ctx, configs))
	for _, t := range topics {
		_, err := in.logs[0].CreateTopic(ctx, t, leat.TopicConfig{Partitions: 1, ReplicationFactor: nodes})
		must(b, err)
	}
	_, err = in.logs[0].CreateTopic(ctx, table, leat.TopicConfig{Partitions: partitions, ReplicationFactor: nodes, CleanupPolicy: leat.Compact, Table: true})
	if !errors.Is(err, leat.ErrTopicExists) {
		must(b, err)
	}
	opened := make([]tableNode, nodes)
	for i, l := range in.logs {
		must(b, awaitTopic(ctx, l, table)) // and so the topics created before it
		rows, err := l.Table(ctx, table)
		must(b, err)
		opened[i] = tableNode{l, rows}
	}
	if nodes > 1 {
		// A node's first transaction opens its connections. It reads first, because a table is cached whole
		// only if it is empty at its first read, as that of a standalone Log is.
		for _, n := range opened {
			must(b, n.log.Update(ctx, func(tx *leat.Tx) error {
				_, _, err := tx.Get(n.rows, []byte("warm-up"))
				return errors.Join(err, tx.Delete(n.rows, []byte("warm-up")))
			}))
		}
		must(b, awaitPreferred(ctx, in.logs[0]))
	}
	return opened
}

func accountKey(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// BenchmarkUpdate runs transactions that read and write a row and produce to three other topics,
// committing four batches atomically. Each caller runs its transactions serially.
func BenchmarkUpdate(b *testing.B) { benchUpdates(b, 1) }

// BenchmarkClusterUpdate is BenchmarkUpdate on three nodes, with the callers spread over the nodes.
func BenchmarkClusterUpdate(b *testing.B) { benchUpdates(b, clusterNodes) }

func benchUpdates(b *testing.B, nodes int) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d/system=leat", callers), func(b *testing.B) { benchUpdate(b, nodes, callers) })
	}
}

func benchUpdate(b *testing.B, nodes, callers int) {
	raiseProcs(b, nodes)
	ctx := context.Background()
	opened := openTableNodes(b, nodes, dataDir(b), "accounts", accounts, 1, updateTopics...)
	values, rngs := splitValues(updateValueBytes, callers), callerRands(callers)
	b.ReportAllocs()
	runCallers(b, callers, func(i int) error {
		return opened[i%nodes].update(ctx, accountKey(rngs[i].IntN(accounts)), values[i].Next)
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "updates/s")
}

var updateTopics = []string{"receipts", "mails", "audit"}

// update runs one transaction of BenchmarkUpdate.
func (n tableNode) update(ctx context.Context, key []byte, value func() []byte) error {
	return n.log.Update(ctx, func(tx *leat.Tx) error {
		if _, _, err := tx.Get(n.rows, key); err != nil {
			return err
		}
		for _, t := range updateTopics {
			if err := tx.Produce(leat.Record{Topic: t, Key: key, Value: value()}); err != nil {
				return err
			}
		}
		return tx.Put(n.rows, key, value())
	})
}

// BenchmarkProcess consumes 200 B records. For each, it updates a row and produces a record.
func BenchmarkProcess(b *testing.B) {
	b.Run("system=leat", func(b *testing.B) { benchProcess(b, 1) })
}

// BenchmarkClusterProcess is BenchmarkProcess on the first of three nodes.
func BenchmarkClusterProcess(b *testing.B) {
	b.Run("system=leat", func(b *testing.B) { benchProcess(b, clusterNodes) })
}

// benchProcess times from the first record, and so excludes joining the group, to the last commit.
func benchProcess(b *testing.B, nodes int) {
	raiseProcs(b, nodes)
	n := openTableNodes(b, nodes, dataDir(b), "accounts", accounts, 1, "orders", "invoices")[0]
	p, err := n.log.NewProducer()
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
	var cpu cpuMeter
	start := sync.OnceFunc(func() {
		cpu = startCPUMeter(b)
		b.ResetTimer()
	})
	err = n.log.Process(ctx, "billing", []string{"orders"}, func(tx *leat.Tx, r leat.Record) error {
		start()
		if _, _, err := tx.Get(n.rows, r.Key); err != nil {
			return err
		}
		if err := tx.Put(n.rows, r.Key, r.Value[:100]); err != nil {
			return err
		}
		if r.Offset == leat.Offset(b.N-1) {
			defer cancel() // Process commits the finished records before it returns
		}
		return tx.Produce(leat.Record{Topic: "invoices", Key: r.Key, Value: r.Value})
	})
	b.StopTimer()
	if !errors.Is(err, context.Canceled) {
		b.Fatal(err)
	}
	// After the cancellation, Process does not rerun records whose commit conflicts. They do not count.
	offsets, err := n.log.GroupOffsets(context.Background(), "billing")
	must(b, err)
	records := int64(offsets[leat.TopicPartition{Topic: "orders"}].Offset)
	if records <= 0 {
		b.Fatalf("none of %d records was committed", b.N)
	}
	cpu.report(b, records)
	reportRate(b, records, records*updateValueBytes)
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
