package bench

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

const (
	clusterIdleWindow = 10 * time.Second
	// clusterIdleSettle is the delay before measuring, which lets background work from topic
	// creation finish.
	clusterIdleSettle = 10 * time.Second
)

// BenchmarkClusterIdle measures an idle cluster with many partitions. It reports the combined CPU
// use of the three processes as a percentage of one core, and the largest resident set size. Node
// 1's process includes this benchmark.
func BenchmarkClusterIdle(b *testing.B) {
	const partitions = 10_000
	b.Run(fmt.Sprintf("partitions=%d/system=leat", partitions), func(b *testing.B) {
		c := startClusterProcs(b)
		begin := time.Now()
		c.create(leat.TopicConfig{Partitions: partitions, ReplicationFactor: clusterNodes})
		created := time.Since(begin)
		pids := []int{os.Getpid()}
		for _, p := range c.procs[1:clusterNodes] {
			pids = append(pids, p.ID())
		}
		var cpu time.Duration
		var memory int64
		idle := 0
		for b.Loop() {
			time.Sleep(scaled(clusterIdleSettle))
			before := totalCPUTime(b, pids)
			time.Sleep(scaled(clusterIdleWindow))
			cpu += totalCPUTime(b, pids) - before
			idle++
			for _, pid := range pids {
				n, err := ResidentBytesOf(pid)
				must(b, err)
				memory = max(memory, n)
			}
		}
		b.ReportMetric(100*cpu.Seconds()/(float64(idle)*scaled(clusterIdleWindow).Seconds()), "core-%")
		b.ReportMetric(float64(memory)/(1<<20), "RSS-MiB")
		b.ReportMetric(created.Seconds(), "create-s")
	})
}

func totalCPUTime(b *testing.B, pids []int) (sum time.Duration) {
	b.Helper()
	for _, pid := range pids {
		d, err := CPUTime(pid)
		must(b, err)
		sum += d
	}
	return sum
}
