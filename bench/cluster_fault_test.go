package bench

import (
	"slices"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// BenchmarkClusterFailover kills and restarts a leader node under load, once per operation. It
// reports the median and maximum of the longest time that any partition went without an
// acknowledgement.
func BenchmarkClusterFailover(b *testing.B) {
	b.Run("system=leat", func(b *testing.B) {
		benchPauses(b, func(c *clusterProcs, i int) { must(b, c.procs[i].Kill()) })
	})
}

// BenchmarkClusterRestart gracefully closes and restarts a leader node once per operation, after
// which the node regains its partitions. This is a rolling restart with two leadership transfers
// per node.
func BenchmarkClusterRestart(b *testing.B) {
	b.Run("system=leat", func(b *testing.B) {
		benchPauses(b, func(c *clusterProcs, i int) { c.stop(i) })
	})
}

// pausePartitions is enough to spread leaders over all nodes.
const pausePartitions = 12

func benchPauses(b *testing.B, stop func(c *clusterProcs, i int)) {
	c := startClusterProcs(b)
	c.create(leat.TopicConfig{Partitions: pausePartitions, ReplicationFactor: clusterNodes})
	load := c.load(Topic, pausePartitions)
	defer load.stop()
	load.awaitProgress()
	var pauses []time.Duration
	failed, n := 0, 0
	for b.Loop() {
		victim := 1 + n%(clusterNodes-1) // node 1 runs the producers
		n++
		if c.shardsLedBy(victim) == 0 {
			b.Fatalf("node %d leads no shard", victim+1)
		}
		load.take()
		stop(c, victim)
		load.awaitProgress()
		down, _, errs := load.take()
		c.start(victim)
		c.awaitReady(victim)
		c.awaitLeaders()
		load.awaitProgress()
		up, _, more := load.take()
		b.Logf("node %d: %v during shutdown, %v during restart", victim+1, down, up)
		pauses = append(pauses, max(down.length, up.length))
		errs = append(errs, more...)
		failed += len(errs)
		for _, err := range errs {
			b.Log(err)
		}
	}
	slices.Sort(pauses)
	b.ReportMetric(float64(pauses[len(pauses)/2].Microseconds())/1e3, "median-pause-ms")
	b.ReportMetric(float64(pauses[len(pauses)-1].Microseconds())/1e3, "longest-pause-ms")
	b.ReportMetric(float64(failed), "errors")
}
