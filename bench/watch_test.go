package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// watchWriteRate is the number of writes per second in BenchmarkWatch.
const watchWriteRate = 1000

// BenchmarkWatch writes rows at a fixed rate, each in the prefix of one of the watchers. The CPU time is that of
// the whole process, so watchers=0 shows the cost of the writes.
func BenchmarkWatch(b *testing.B) {
	for _, watchers := range []int{0, 10_000} {
		b.Run(fmt.Sprintf("watchers=%d", watchers), func(b *testing.B) { benchWatch(b, scaled(watchers)) })
	}
}

func benchWatch(b *testing.B, watchers int) {
	log, table := openTables(b, dataDir(b), "watched", 0, partitions(b))
	producer, err := log.NewProducer()
	must(b, err)
	prefix := func(i int) []byte { return fmt.Appendf(nil, "%05d/", i%max(1, watchers)) }

	ctx, cancel := context.WithCancel(b.Context())
	var loops, pending sync.WaitGroup
	defer loops.Wait()
	defer cancel()
	before := liveBytes()
	for i := range watchers {
		pending.Add(1)
		loops.Go(func() {
			for c, err := range table.Changes(ctx, leat.Prefix(prefix(i)), leat.TablePosition{}) {
				if err != nil && !errors.Is(err, context.Canceled) {
					panic(err) // pending would block forever
				}
				if c.Kind == leat.ChangeReady || c.Kind == leat.ChangePut {
					pending.Done()
				}
			}
		})
		pending.Wait()
	}

	pacer, err := NewPacer(watchWriteRate)
	must(b, err)
	defer pacer.Close()
	cpuBefore, err := CPUTime(os.Getpid())
	must(b, err)
	value := make([]byte, 100)
	for i := 0; b.Loop(); i++ {
		_, err := pacer.Wait()
		must(b, err)
		pending.Add(min(1, watchers))
		producer.Produce(ctx, leat.Record{Topic: "watched", Key: prefix(i), Value: value}, nil)
	}
	must(b, producer.Flush(ctx))
	if failed := log.Metrics().Produce.FailedRecords; failed > 0 {
		b.Fatalf("%d writes failed", failed)
	}
	pending.Wait()
	cpu, err := CPUTime(os.Getpid())
	must(b, err)
	b.ReportMetric(float64(cpu-cpuBefore)/float64(time.Duration(b.N)*time.Second/watchWriteRate), "cores")
	if watchers > 0 {
		b.ReportMetric(float64(liveBytes()-before)/float64(watchers)/(1<<10), "KiB/watcher")
	}
}

// liveBytes returns the size of the live heap and of the goroutines' stacks.
func liveBytes() int64 {
	for range 3 { // each collection may halve a stack
		runtime.GC()
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}
