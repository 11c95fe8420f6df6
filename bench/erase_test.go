package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// BenchmarkErase deletes one row of a table of 256 MiB and erases it, beside a writer whose longest Put it reports.
// The first erasure rewrites what the load has left, and is reported apart.
func BenchmarkErase(b *testing.B) {
	const rows, valueBytes, rowsPerUpdate = 1 << 18, 1 << 10, 512
	ctx := b.Context()
	l, err := leat.Open(ctx, leat.Config{Dir: b.TempDir()})
	must(b, err)
	defer l.Close()
	table, err := leat.OpenTable(ctx, l, "rows", leat.StringCodec(), leat.BytesCodec(), leat.TopicConfig{Partitions: 4})
	must(b, err)
	for first := 0; first < rows; first += rowsPerUpdate {
		must(b, l.Update(ctx, func(tx *leat.Tx) (err error) {
			for i := first; i < first+rowsPerUpdate && err == nil; i++ {
				value := make([]byte, valueBytes)
				rand.Read(value)
				err = table.PutTx(tx, fmt.Sprint(i), value)
			}
			return err
		}))
	}
	var (
		writer  sync.WaitGroup
		longest time.Duration
		failed  error
	)
	writing, stop := context.WithCancel(ctx)
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for ; writing.Err() == nil && failed == nil; time.Sleep(10 * time.Millisecond) {
			began := time.Now()
			failed = table.Put(ctx, "busy", []byte("v"))
			longest = max(longest, time.Since(began))
		}
	})
	row := 0
	erase := func() {
		row += rows / 64
		must(b, table.Delete(ctx, fmt.Sprint(row%rows)))
		_, err := l.Erase(ctx, nil)
		must(b, err)
	}
	began := time.Now()
	erase()
	first := time.Since(began)
	for b.Loop() {
		erase()
	}
	stop()
	writer.Wait()
	must(b, failed)
	b.ReportMetric(first.Seconds(), "first-s")
	b.ReportMetric(float64(longest.Milliseconds()), "longest-put-ms")
}
