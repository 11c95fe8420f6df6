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

// envCopyDir names a backup directory that is not on the nodes' disk. The default is /dev/shm.
const envCopyDir = "LEAT_BENCH_COPY_DIR"

// BenchmarkClusterCheckpoint backs up a cluster, to the nodes' disk and to another file system,
// under a steady foreground load. As a baseline it writes and fsyncs a plain file of the same size,
// which shows the destination's throughput and how any writer affects the foreground load.
func BenchmarkClusterCheckpoint(b *testing.B) {
	mib := envInts(b, envReplicaMiB, 1024)[0]
	for _, to := range []struct{ name, parent string }{{"same-disk", os.Getenv(envDir)}, {"elsewhere", cmp.Or(os.Getenv(envCopyDir), "/dev/shm")}} {
		b.Run(fmt.Sprintf("to=%s/size=%dMiB/system=leat", to.name, mib), func(b *testing.B) { benchCheckpoint(b, dirIn(b, to.parent), scaled(int64(mib)<<20)) })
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
	mustHaveNoErrors(b, "during", errs)
	begin := time.Now()
	must(b, writeFile(filepath.Join(dir, "file"), total))
	disk := time.Since(begin)
	_, beside, errs := load.take()
	mustHaveNoErrors(b, "during the baseline write", errs)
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
