package bench

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
)

// eventCallers is the number of concurrent writers in the workloads of this file.
const eventCallers = 64

// BenchmarkEvents writes half a million events, and reads them from the reopened store. It reports the disk space and
// the CPU time for each event. With values=random, the values have the same sizes and do not compress.
// An operation is the whole run, so use -benchtime 1x.
func BenchmarkEvents(b *testing.B) {
	workloads := []struct {
		name string
		run  func(b *testing.B, dir string, events []Event)
	}{
		{"into=topic/callers=1/system=leat", eventsOneByOne},
		{"into=topic/callers=1/system=jetstream", eventsInJetStream(jetStreamDefault)},
		{"into=topic/callers=1/system=jetstream-s2", eventsInJetStream(jetStreamCompressed)},
		{"into=topic/callers=1/system=sqlite", eventsInSQLite(false)},
		{"into=topic/callers=64/system=leat", eventsOfCallers},
		{"into=table/callers=64/system=leat", eventsInTable},
		{"into=table/callers=64/system=sqlite", eventsInSQLite(true)},
	}
	for _, values := range []string{"json", "random"} {
		for _, w := range workloads {
			b.Run("values="+values+"/"+w.name, func(b *testing.B) {
				events := OrderEvents(scaled(500_000))
				if values == "random" {
					random := rand.NewChaCha8([32]byte{})
					for _, e := range events {
						_, _ = random.Read(e.Value) // never fails
					}
				}
				dir := dataDir(b)
				w.run(b, dir, events)
				space, err := AllocatedBytes(dir, "*.log", "RESERVE-*") // these files of leat do not grow with the records
				must(b, err)
				b.ReportMetric(float64(space)/float64(len(events)), "disk-B/record")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// reportCPU opens the Log in dir for work, and reports the CPU time of the process for each of n operations.
func reportCPU(b *testing.B, unit string, n int, dir string, work func(l *leat.Log)) {
	l, err := leat.Open(b.Context(), leat.Config{Dir: dir})
	must(b, err)
	pids := []int{os.Getpid()}
	before := cpuOf(b, pids)
	work(l)
	awaitCompactions(b)
	must(b, l.Close())
	b.ReportMetric(float64(cpuOf(b, pids)-before)/float64(n), unit)
}

// awaitCompactions returns once the process is idle, so that each workload pays for its own compactions.
func awaitCompactions(b *testing.B) {
	const period = 200 * time.Millisecond
	pids := []int{os.Getpid()}
	for busy := period; busy > period/10; {
		before := cpuOf(b, pids)
		time.Sleep(period)
		busy = cpuOf(b, pids) - before
	}
}

// shareAmongCallers calls fn for each number below n, from eventCallers goroutines.
func shareAmongCallers(b *testing.B, n int, fn func(i int) error) {
	var callers errgroup.Group
	for first := range eventCallers {
		callers.Go(func() error {
			for i := first; i < n; i += eventCallers {
				if err := fn(i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	must(b, callers.Wait())
}

// eventsOneByOne stores each event in a batch of its own. It does not wait for the fsyncs, which would hide the CPU time.
func eventsOneByOne(b *testing.B, dir string, events []Event) {
	reportCPU(b, "write-ns/record", len(events), dir, func(l *leat.Log) {
		produce := eventProducer(b, l, leat.AcksLeader)
		for _, e := range events {
			must(b, produce(e))
		}
	})
	consumeEvents(b, dir, len(events))
}

func eventsOfCallers(b *testing.B, dir string, events []Event) {
	reportCPU(b, "write-ns/record", len(events), dir, func(l *leat.Log) {
		produce := eventProducer(b, l, leat.AcksAll)
		shareAmongCallers(b, len(events), func(i int) error { return produce(events[i]) })
	})
	consumeEvents(b, dir, len(events))
}

// eventProducer creates the topic, and returns a function that appends an event without its key.
func eventProducer(b *testing.B, l *leat.Log, acks leat.Acks) func(Event) error {
	_, err := l.CreateTopic(b.Context(), Topic, leat.TopicConfig{Partitions: 1})
	must(b, err)
	p, err := l.NewProducer(leat.WithAcks(acks))
	must(b, err)
	return func(e Event) error {
		_, err := p.ProduceSync(context.Background(), leat.Record{Topic: Topic, Value: e.Value})
		return err
	}
}

// consumeEvents reads the topic several times, because one pass is too short for the resolution of CPU time.
func consumeEvents(b *testing.B, dir string, n int) {
	const passes = 3
	reportCPU(b, "consume-ns/record", passes*n, dir, func(l *leat.Log) {
		read := 0
		for range passes {
			c, err := l.NewConsumer(leat.Assign(Topic))
			must(b, err)
			for _, err := range c.RecordsToEnd(b.Context()) {
				must(b, err)
				read++
			}
			must(b, c.Close())
		}
		if read != passes*n {
			b.Fatalf("%d passes have read %d of %d records", passes, read, n)
		}
	})
}

func openEventTable(b *testing.B, l *leat.Log) *leat.TypedTable[[]byte, []byte] {
	table, err := leat.OpenTable(b.Context(), l, Topic, leat.BytesCodec(), leat.BytesCodec(), leat.TopicConfig{Partitions: 1})
	must(b, err)
	return table
}

// eventsInTable stores each event under its id. The rows are several times as large as the cache.
func eventsInTable(b *testing.B, dir string, events []Event) {
	ctx := context.Background()
	reportCPU(b, "write-ns/record", len(events), dir, func(l *leat.Log) {
		table := openEventTable(b, l)
		shareAmongCallers(b, len(events), func(i int) error { return table.Put(ctx, events[i].Key, events[i].Value) })
	})
	// Close has flushed the memtables, which can start another compaction. The reads must not pay for it.
	reportCPU(b, "settle-ns/record", len(events), dir, func(*leat.Log) {})
	const passes = 3
	reportCPU(b, "scan-ns/record", passes*len(events), dir, func(l *leat.Log) {
		table := openEventTable(b, l)
		for range passes {
			for _, err := range table.All().Scan(ctx) {
				must(b, err)
			}
		}
	})
	gets := events[:len(events)/2]
	reportCPU(b, "get-ns/record", len(gets), dir, func(l *leat.Log) {
		table := openEventTable(b, l)
		for _, e := range gets {
			if _, ok, err := table.Get(ctx, e.Key); err != nil || !ok {
				b.Fatalf("row %s: found %v, error %v", e.Key, ok, err)
			}
		}
	})
}

func eventsInJetStream(mode jetStreamMode) func(*testing.B, string, []Event) {
	return func(b *testing.B, dir string, events []Event) {
		in := open(b, jetStream(mode), Config{Dir: dir, Partitions: 1})
		p, err := in.NewProducer(b.Context(), Throughput)
		must(b, err)
		for _, e := range events {
			must(b, p.Send(b.Context(), nil, e.Value))
		}
		must(b, p.Flush(b.Context()))
		must(b, p.Close())
		must(b, in.Close())
	}
}

// eventsInSQLite inserts the events in one transaction, which does not affect their space. Without a key, they have only
// a row id, which corresponds to an offset.
func eventsInSQLite(keyed bool) func(*testing.B, string, []Event) {
	return func(b *testing.B, dir string, events []Event) {
		schema, statement := "CREATE TABLE events (value BLOB)", "INSERT INTO events VALUES (?2)"
		if keyed {
			schema, statement = "CREATE TABLE events (id BLOB PRIMARY KEY, value BLOB)", "INSERT INTO events VALUES (?1, ?2)"
		}
		db, err := sql.Open("sqlite3", filepath.Join(dir, "events.db"))
		must(b, err)
		_, err = db.Exec(schema)
		must(b, err)
		tx, err := db.Begin()
		must(b, err)
		insert, err := tx.Prepare(statement)
		must(b, err)
		for _, e := range events {
			_, err := insert.Exec(e.Key, e.Value)
			must(b, err)
		}
		must(b, tx.Commit())
		must(b, db.Close())
	}
}

// BenchmarkInsertNew runs transactions that look for a row and then insert it, as for an idempotency key. The table has
// 1.5 million rows with random keys before, and the Log has the default config. first-ns/op is the CPU time of the first
// transactions after Open, during which the table gets its filter. Use -benchtime 1x.
func BenchmarkInsertNew(b *testing.B) { b.Run("system=leat", benchInsertNew) }

func benchInsertNew(b *testing.B) {
	ctx := context.Background()
	rng := rand.New(rand.NewPCG(1, 2))
	newRow := func() (key, value []byte) {
		return RandomUUID(rng), fmt.Appendf(nil, `{"status":201,"order_id":"ord_%08x"}`, rng.Uint32())
	}
	dir := dataDir(b)
	l, err := leat.Open(ctx, leat.Config{Dir: dir})
	must(b, err)
	must(b, openEventTable(b, l).PutAll(ctx, func(yield func(key, value []byte) bool) {
		for range scaled(1_500_000) {
			if !yield(newRow()) {
				return
			}
		}
	}))
	awaitCompactions(b)
	must(b, l.Close())

	l, err = leat.Open(ctx, leat.Config{Dir: dir})
	must(b, err)
	defer func() { must(b, l.Close()) }()
	table, err := l.Table(ctx, Topic)
	must(b, err)
	insert := func(unit string, n int) {
		rows := make([]Event, n)
		for i := range rows {
			rows[i].Key, rows[i].Value = newRow()
		}
		pids := []int{os.Getpid()}
		before := cpuOf(b, pids)
		shareAmongCallers(b, n, func(i int) error {
			return l.Update(ctx, func(tx *leat.Tx) error {
				if _, exists, err := tx.Get(table, rows[i].Key); err != nil || exists {
					return fmt.Errorf("row %s: found %v, error %v", rows[i].Key, exists, err)
				}
				return tx.Put(table, rows[i].Key, rows[i].Value)
			})
		})
		b.ReportMetric(float64(cpuOf(b, pids)-before)/float64(n), unit)
	}
	insert("first-ns/op", scaled(150_000))
	insert("cpu-ns/op", scaled(400_000))
	b.ReportMetric(0, "ns/op")
}
