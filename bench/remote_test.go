package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/miniotest"
	"github.com/leatlog/leat/leats3"
)

// The benchmarks in this file need the program minio, and are skipped without it. It shares the machine with the Log.

// newBucket returns an empty bucket on a new MinIO server.
func newBucket(b *testing.B) leat.Bucket {
	bucket, err := leats3.Open(miniotest.Start(b))
	must(b, err)
	b.Cleanup(func() { must(b, bucket.Close()) })
	return bucket
}

// openRemote opens a Log with the topic "t", and waits for its first snapshot. bucket may be nil.
func openRemote(b *testing.B, bucket leat.Bucket, topic leat.TopicConfig) (*leat.Log, *leat.Producer) {
	cfg := leat.Config{Dir: dataDir(b), RetentionCheckInterval: -1}
	if bucket != nil {
		cfg.Remote = &leat.RemoteConfig{Bucket: bucket}
	}
	l, err := leat.Open(b.Context(), cfg)
	must(b, err)
	b.Cleanup(func() { must(b, l.Close()) })
	_, err = l.CreateTopic(b.Context(), "t", topic)
	must(b, err)
	if bucket != nil {
		must(b, l.WaitBackup(b.Context()))
	}
	p, err := l.NewProducer()
	must(b, err)
	return l, p
}

// produceBytes produces records of 1 KiB, and lets the backup catch up after each 64 MiB.
func produceBytes(b *testing.B, l *leat.Log, p *leat.Producer, total int64) {
	values, records := NewValues(1<<10), make([]leat.Record, 1<<10)
	for done := int64(0); done < total; {
		for i := range records {
			records[i] = leat.Record{Topic: "t", Value: values.Next()}
		}
		_, err := p.ProduceSync(b.Context(), records...)
		must(b, err)
		if done += 1 << 20; done%(64<<20) == 0 || done >= total {
			must(b, l.WaitBackup(b.Context()))
		}
	}
}

// watch calls sample every few milliseconds until stop is called.
func watch(sample func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			sample()
		}
	})
	return func() {
		cancel()
		all.Wait()
	}
}

// watchHeap returns a function that reports the highest live heap in the meantime.
func watchHeap(b *testing.B) (report func()) {
	runtime.GC()
	live, peak := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, uint64(0)
	stop := watch(func() {
		metrics.Read(live)
		peak = max(peak, live[0].Value.Uint64())
	})
	return func() {
		stop()
		b.ReportMetric(float64(peak)/(1<<20), "heap-MiB")
	}
}

// BenchmarkBackupProduce measures synchronous producers with and without the continuous backup. Each call stores batch
// records of 1 KiB. The lag is sampled throughout: it is what a loss of the disk at that moment would cost.
func BenchmarkBackupProduce(b *testing.B) {
	for _, c := range []struct{ callers, batch int }{{1, 1}, {64, 1}, {2, 1000}} {
		for _, to := range []string{"none", "minio", "discard"} {
			b.Run(fmt.Sprintf("callers=%d/batch=%d/bucket=%s", c.callers, c.batch, to), func(b *testing.B) {
				var bucket leat.Bucket
				if to != "none" {
					bucket = newBucket(b)
				}
				if to == "discard" {
					bucket = discardingBucket{bucket}
				}
				l, p := openRemote(b, bucket, leat.TopicConfig{Partitions: partitions(b)})
				values, lags := splitValues(1<<10, c.callers), NewLatencies()
				stop := watch(func() { lags.Record(l.Metrics().Remote.BackupLag) })
				runCallers(b, c.callers, func(caller int) error {
					records := make([]leat.Record, c.batch)
					for i := range records {
						records[i] = leat.Record{Topic: "t", Value: values[caller].Next()}
					}
					_, err := p.ProduceSync(b.Context(), records...)
					return err
				})
				stop()
				reportRate(b, int64(b.N*c.batch), int64(b.N*c.batch)<<10)
				if bucket != nil {
					b.ReportMetric(lags.Quantile(99).Seconds(), "lag-p99-s")
					b.ReportMetric(float64(l.Metrics().Remote.Gaps), "gaps")
					must(b, l.WaitBackup(b.Context()))
				}
			})
		}
	}
}

// discardingBucket reads large objects and drops them. It shows the Log's own cost, without the S3 client and server.
type discardingBucket struct{ leat.Bucket }

func (d discardingBucket) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if size < 1<<20 {
		return d.Bucket.Create(ctx, name, r, size)
	}
	_, err := io.Copy(io.Discard, io.NewSectionReader(r, 0, size))
	return err
}

// remoteSizes differ tenfold, to show that memory does not follow the size.
var remoteSizes = []int64{100 << 20, 1000 << 20}

// BenchmarkRestore compares a restore with the download of the same objects to files, which are fsynced too. Nearly all
// data is in the log, as it is before a snapshot, or in a snapshot.
func BenchmarkRestore(b *testing.B) {
	for _, size := range remoteSizes {
		for _, from := range []string{"log", "snapshot"} {
			b.Run(fmt.Sprintf("size=%dMiB/from=%s", size>>20, from), func(b *testing.B) {
				bucket := &recordingBucket{Bucket: newBucket(b)}
				cfg := leat.Config{Dir: dataDir(b), AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: bucket}}
				for run := range map[string]int{"log": 1, "snapshot": 2}[from] { // each Open takes a snapshot
					l, err := leat.Open(b.Context(), cfg)
					must(b, err)
					p, err := l.NewProducer()
					must(b, errors.Join(err, l.WaitBackup(b.Context())))
					if run == 0 {
						produceBytes(b, l, p, scaled(size))
					}
					must(b, l.Close())
				}
				must(b, os.RemoveAll(cfg.Dir))
				var restoring, downloading time.Duration
				for b.Loop() {
					bucket.names.Clear()
					dir, report, began := dataDir(b), watchHeap(b), time.Now()
					must(b, leat.Restore(b.Context(), bucket, dir, time.Time{}))
					restoring += time.Since(began)
					report()
					must(b, os.RemoveAll(dir))
					dir, began = dataDir(b), time.Now()
					must(b, bucket.download(b.Context(), dir))
					downloading += time.Since(began)
					must(b, os.RemoveAll(dir))
				}
				b.ReportMetric(restoring.Seconds()/float64(b.N), "restore-s")
				b.ReportMetric(downloading.Seconds()/float64(b.N), "download-s")
			})
		}
	}
}

// recordingBucket remembers which objects were read, and can delay each read.
type recordingBucket struct {
	leat.Bucket
	names sync.Map
	delay atomic.Int64
}

func (r *recordingBucket) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if strings.Contains(name, "/") {
		r.names.Store(name, nil)
	}
	time.Sleep(time.Duration(r.delay.Load()))
	return r.Bucket.Read(ctx, name, offset, length)
}

// download copies the remembered objects to dir, eight at a time like a restore.
func (r *recordingBucket) download(ctx context.Context, dir string) error {
	var all errgroup.Group
	all.SetLimit(8)
	for name := range r.names.Range {
		all.Go(func() error {
			body, err := r.Bucket.Read(ctx, name.(string), 0, -1)
			if err != nil {
				return err
			}
			f, err := os.Create(filepath.Join(dir, strings.ReplaceAll(name.(string), "/", "_")))
			if err != nil {
				return errors.Join(err, body.Close())
			}
			_, err = io.CopyBuffer(struct{ io.Writer }{f}, body, make([]byte, 256<<10))
			return errors.Join(err, body.Close(), f.Sync(), f.Close())
		})
	}
	return all.Wait()
}

// BenchmarkTieredRead has one consumer read a topic from the bucket, with 30 ms added to each request. Meanwhile one
// synchronous producer writes to a local topic, with pauses of 1 ms. Its p99 is also measured with a consumer that is held
// to 100 MB/s, with a plain download of the segments at that rate, and alone.
func BenchmarkTieredRead(b *testing.B) {
	for _, size := range remoteSizes {
		b.Run(fmt.Sprintf("size=%dMiB", size>>20), func(b *testing.B) {
			ctx, bucket, size := b.Context(), &recordingBucket{Bucket: newBucket(b)}, scaled(size)
			l, p := openRemote(b, bucket, leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1})
			_, err := l.CreateTopic(ctx, "local", leat.TopicConfig{})
			must(b, err)
			produceBytes(b, l, p, size)
			topic, err := l.Topic(ctx, "t")
			must(b, err)
			_, err = topic.ApplyRetention(ctx)
			must(b, errors.Join(err, l.WaitBackup(ctx)))
			time.Sleep(scaled(5 * time.Second)) // for the snapshot that follows a GiB of log, and for the disk
			bucket.names.Clear()
			bucket.delay.Store(int64(30 * time.Millisecond))
			var reading time.Duration
			full, paced, plain, quiet := NewLatencies(), NewLatencies(), NewLatencies(), NewLatencies()
			for b.Loop() {
				report, began := watchHeap(b), time.Now()
				whileProducing(b, p, full, func() { must(b, readTopic(ctx, l, func(int64) {})) })
				took := time.Since(began)
				report()
				reading += took
				whileProducing(b, p, paced, func() { must(b, readTopic(ctx, l, pace())) })
				whileProducing(b, p, plain, func() { must(b, bucket.discard(ctx, pace())) })
				whileProducing(b, p, quiet, func() { time.Sleep(took) })
			}
			b.ReportMetric(float64(size)*float64(b.N)/1e6/reading.Seconds(), "read-MB/s")
			for name, latencies := range map[string]*Latencies{"full": full, "paced": paced, "plain": plain, "quiet": quiet} {
				b.ReportMetric(float64(latencies.Quantile(99).Microseconds()), name+"-p99-us")
			}
		})
	}
}

// pace returns a function that counts the bytes read, and sleeps to limit the rate to 100 MB/s.
func pace() func(bytes int64) {
	due := time.Now()
	return func(bytes int64) {
		if due = due.Add(time.Duration(bytes * 10)); time.Until(due) > time.Millisecond {
			time.Sleep(time.Until(due))
		}
	}
}

func readTopic(ctx context.Context, l *leat.Log, got func(bytes int64)) error {
	c, err := l.NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
	if err != nil {
		return err
	}
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return errors.Join(err, c.Close())
		}
		got(int64(len(r.Value)))
	}
	return c.Close()
}

// discard reads the remembered objects, one at a time.
func (r *recordingBucket) discard(ctx context.Context, got func(bytes int64)) error {
	for name := range r.names.Range {
		body, err := r.Bucket.Read(ctx, name.(string), 0, -1)
		if err != nil {
			return err
		}
		n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, make([]byte, 256<<10))
		if err = errors.Join(err, body.Close()); err != nil {
			return err
		}
		got(n)
	}
	return nil
}

// whileProducing calls fn, and records the latencies of a synchronous producer meanwhile.
func whileProducing(b *testing.B, p *leat.Producer, latencies *Latencies, fn func()) {
	var done atomic.Bool
	var producing errgroup.Group
	producing.Go(func() error {
		for values := NewValues(1 << 10); !done.Load(); time.Sleep(time.Millisecond) {
			began := time.Now()
			if _, err := p.ProduceSync(b.Context(), leat.Record{Topic: "local", Value: values.Next()}); err != nil {
				return err
			}
			latencies.Record(time.Since(began))
		}
		return nil
	})
	fn()
	done.Store(true)
	must(b, producing.Wait())
}
