package bench

import (
	"database/sql"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// BenchmarkAggregate folds two million events. An operation is the whole build, so use -benchtime 1x.
func BenchmarkAggregate(b *testing.B) {
	events := scaled(2_000_000)
	for _, of := range []struct {
		rows      string
		customers int
		systems   []string
	}{
		{"6k", 100, []string{"map", "leat", "leat-dialed"}},
		{"200k", 3_200, []string{"leat", "sqlite"}},
		{"2M", 100_000, []string{"leat", "sqlite"}},
	} {
		for _, system := range of.systems {
			b.Run(fmt.Sprintf("rows=%s/system=%s", of.rows, system), func(b *testing.B) {
				l, pids := openQueue(b, dataDir(b)).log, []int{os.Getpid()}
				if system == "leat-dialed" {
					addr, pid := startServer(b, "leat")
					l, pids = dialLog(b, addr, nil), append(pids, pid)
				}
				must(b, ProduceMeterEvents(b.Context(), l, events, of.customers))
				fold := map[string]func(*testing.B, *leat.Log) func() int64{"map": foldIntoMap, "sqlite": foldIntoSQLite}[system]
				if fold == nil {
					fold = foldIntoAggregate
				}
				runtime.GC()
				peak := watchLiveHeap()
				began, cpu := time.Now(), cpuOf(b, pids)
				counted := fold(b, l)
				b.ReportMetric(float64(cpuOf(b, pids)-cpu)/float64(events), "cpu-ns/record")
				b.ReportMetric(float64(events)/time.Since(began).Seconds(), "records/s")
				b.ReportMetric(float64(peak())/(1<<20), "heap-MiB")
				b.ReportMetric(0, "ns/op")
				if n := counted(); n != 3*int64(events) {
					b.Fatalf("the rows count %d changes for %d events", n, events)
				}
			})
		}
	}
}

func cpuOf(b *testing.B, pids []int) (sum time.Duration) {
	for _, pid := range pids {
		used, err := CPUTime(pid)
		must(b, err)
		sum += used
	}
	return sum
}

// watchLiveHeap samples the live heap until peak is called.
func watchLiveHeap() (peak func() uint64) {
	stop, result := make(chan struct{}), make(chan uint64)
	go func() {
		live, most := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, uint64(0)
		for {
			metrics.Read(live)
			most = max(most, live[0].Value.Uint64())
			select {
			case <-time.After(50 * time.Millisecond):
			case <-stop:
				result <- most
				return
			}
		}
	}()
	return func() uint64 {
		close(stop)
		return <-result
	}
}

// meterChanges yields each row that an event changes, with the event's units.
func meterChanges(b *testing.B, l *leat.Log) iter.Seq2[MeterKey, int64] {
	return func(yield func(MeterKey, int64) bool) {
		events, err := OpenMeterEvents(b.Context(), l)
		must(b, err)
		c, err := l.NewConsumer(leat.Assign("events"))
		must(b, err)
		defer c.Close()
		for r, err := range events.DecodeAll(c.RecordsToEnd(b.Context())) {
			if err != nil {
				b.Fatal(err)
			}
			for _, key := range MeterRows(r) {
				if !yield(key, r.Value.Units) {
					return
				}
			}
		}
	}
}

// The functions below fold all events, and return one that sums the counts of the rows.

func foldIntoMap(b *testing.B, l *leat.Log) func() int64 {
	totals := make(map[MeterKey]MeterTotal)
	for key, units := range meterChanges(b, l) {
		t := totals[key]
		totals[key] = MeterTotal{t.Count + 1, t.Units + units}
	}
	return func() (sum int64) {
		for _, t := range totals {
			sum += t.Count
		}
		return sum
	}
}

func foldIntoAggregate(b *testing.B, l *leat.Log) func() int64 {
	_, totals, err := BuildMeterTotals(b.Context(), l)
	must(b, err)
	return func() (sum int64) {
		for row, err := range totals.All().Scan(b.Context()) {
			must(b, err)
			sum += row.Value.Count
		}
		return sum
	}
}

// foldIntoSQLite has the cache of a Log with the default config, and transactions as large as those of an aggregate.
func foldIntoSQLite(b *testing.B, l *leat.Log) func() int64 {
	const changesPerCommit = 40_000
	db, err := sql.Open("sqlite3", filepath.Join(dataDir(b), "totals.db")+"?_journal=WAL&_sync=FULL&_cache_size=-65536")
	must(b, err)
	b.Cleanup(func() { must(b, db.Close()) })
	db.SetMaxOpenConns(1)
	exec := func(statement string) {
		_, err := db.Exec(statement)
		must(b, err)
	}
	exec(`CREATE TABLE totals (customer TEXT, grain TEXT, start INTEGER, count INTEGER, units INTEGER, PRIMARY KEY (customer, grain, start)) WITHOUT ROWID`)
	upsert, err := db.Prepare(`INSERT INTO totals VALUES (?, ?, ?, 1, ?) ON CONFLICT DO UPDATE SET count = count + 1, units = units + excluded.units`)
	must(b, err)
	exec("BEGIN")
	changes := 0
	for key, units := range meterChanges(b, l) {
		if _, err := upsert.Exec(key.Customer, key.Grain, key.Start.Unix(), units); err != nil {
			b.Fatal(err)
		}
		if changes++; changes%changesPerCommit == 0 {
			exec("COMMIT; BEGIN")
		}
	}
	exec("COMMIT")
	return func() (sum int64) {
		must(b, db.QueryRow(`SELECT sum(count) FROM totals`).Scan(&sum))
		return sum
	}
}

// BenchmarkAggregateSync calls Sync of an aggregate that has caught up, or Get, on three nodes in turn.
func BenchmarkAggregateSync(b *testing.B) {
	in, err := openLeatCluster(b.Context(), Config{Dir: dataDir(b), Partitions: 1})
	must(b, err)
	b.Cleanup(func() { must(b, in.Close()) })
	logs := in.(*leatClusterInstance).logs
	must(b, ProduceMeterEvents(b.Context(), logs[0], 10_000, 100))
	calls := make(map[string][]func() error)
	for _, l := range logs {
		a, totals, err := BuildMeterTotals(b.Context(), l)
		must(b, err)
		calls["sync"] = append(calls["sync"], func() error { _, err := a.Sync(b.Context()); return err })
		calls["get"] = append(calls["get"], func() error { _, _, err := totals.Get(b.Context(), MeterKey{}); return err })
	}
	for _, op := range []string{"get", "sync"} {
		b.Run("op="+op, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				must(b, calls[op][i%len(logs)]())
			}
		})
	}
}
