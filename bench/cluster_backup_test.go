package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// envCopyDir names a directory that is not on the disk of the nodes; default: one in memory.
const envCopyDir = "LEAT_BENCH_COPY_DIR"

// BenchmarkClusterCheckpoint copies what a cluster has, to the disk of its nodes and elsewhere, while others have a
// steady load. As many bytes written to a file there and fsynced show what that place can do, and what any writer
// costs the others.
func BenchmarkClusterCheckpoint(b *testing.B) {
	mib := envInts(b, envReplicaMiB, 1024)[0]
	for _, to := range []struct{ name, parent string }{{"same-disk", os.Getenv(envDir)}, {"elsewhere", cmp.Or(os.Getenv(envCopyDir), "/dev/shm")}} {
		b.Run(fmt.Sprintf("to=%s/size=%dMiB/system=leat", to.name, mib), func(b *testing.B) { benchCheckpoint(b, dirIn(b, to.parent), int64(mib)<<20) })
	}
}

func benchCheckpoint(b *testing.B, dir string, total int64) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	c := startClusterProcs(b)
	c.create(leat.TopicConfig{Partitions: 6, ReplicationFactor: clusterNodes})
	load, before := c.fillUnderLoad(ctx, total)

	n := 0
	var took time.Duration
	for b.Loop() {
		n++
		begin := time.Now()
		must(b, c.log.Checkpoint(ctx, filepath.Join(dir, fmt.Sprint("copy-", n))))
		took += time.Since(begin)
	}
	_, during, errs := load.take()
	mustNone(b, "during", errs)
	begin := time.Now()
	must(b, writeFile(filepath.Join(dir, "file"), total))
	disk := time.Since(begin)
	_, beside, errs := load.take()
	mustNone(b, "beside a file", errs)
	b.ReportMetric(float64(beside.Quantile(99))/1e6, "file-p99-ms")
	b.ReportMetric(float64(n)*float64(total)/(1<<20)/took.Seconds(), "MiB/s")
	b.ReportMetric(float64(total)/(1<<20)/disk.Seconds(), "disk-MiB/s")
	b.ReportMetric(float64(before.Quantile(99))/1e6, "before-p99-ms")
	b.ReportMetric(float64(during.Quantile(99))/1e6, "during-p99-ms")
}

func writeFile(name string, total int64) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	values := NewValues(1 << 20)
	for n := int64(0); n < total; n += 1 << 20 {
		if _, err := f.Write(values.Next()); err != nil {
			return err
		}
	}
	return f.Sync()
}
