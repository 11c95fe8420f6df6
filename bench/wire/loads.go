package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// load is a workload that each cluster runs in turn.
type load struct {
	part, name string
	nodes      int // cluster size
	run        func(ctx context.Context, on *cluster, topic string, r *reporter) error
	// baseline, if not nil, runs once in each round, without a broker.
	baseline func(ctx context.Context, w *workspace, r *reporter) error
	skip     []string // systems that skip this workload
	noWarmUp bool     // a round is long, and its result depends on timeouts or on a new client process
}

// loginsPerMinute is the rate of background authentications in the synchronous produce workload.
const loginsPerMinute = 1000

// singleLoads returns the single-broker workloads.
func (s *settings) singleLoads() (loads []load) {
	for _, of := range []throughputLoad{
		{nodes: 1, size: size1KiB, records: s.scaled(300_000)},
		{nodes: 1, size: size100B, records: s.scaled(1_500_000)},
	} {
		loads = append(loads, load{part: "stream", name: "stream-" + of.size.name, nodes: of.nodes, run: of.run, baseline: of.onDisk})
	}
	variants := []string{"kfake", "kfake-fsync", "kafka-flush", aclSystem}
	early := throughputLoad{nodes: 1, size: size1KiB, records: s.scaled(300_000), acks: acksLeader}
	earlySync := syncLoad{nodes: 1, clients: 1, partitions: partitions, records: s.scaled(1_500), bytes: size1KiB.bytes, acks: acksLeader}
	loads = append(loads, load{part: "acks1", name: "acks1-stream", nodes: 1, run: early.run, skip: variants},
		load{part: "acks1", name: "acks1-sync", nodes: 1, run: earlySync.run, skip: variants})
	// The synchronous client measures only while the bulk load lasts, and a p99 needs hundreds of calls.
	rates := make(bulkRates)
	for i, of := range []besideBulkLoad{{}, {equalRates: true}, {sameTopic: true}} {
		of.records, of.rates = s.scaled(2_000_000), rates
		loads = append(loads, load{part: "beside-bulk", name: fmt.Sprint("beside-bulk-", i), nodes: 1, run: of.run, skip: []string{"kfake", "kfake-fsync", aclSystem}})
	}
	for _, of := range []syncLoad{
		// Many clients come first, so that the JVM has compiled the request path before latency is measured.
		{nodes: 1, clients: 64, partitions: partitions, records: s.scaled(6_000), bytes: size1KiB.bytes},
		{nodes: 1, clients: 1, partitions: partitions, records: s.scaled(1_500), bytes: size1KiB.bytes},
		{nodes: 1, clients: 1, partitions: partitions, records: s.scaled(1_500), bytes: size1KiB.bytes, logins: loginsPerMinute},
	} {
		skip := []string{"kfake-fsync"} // with an fsync per record, 64 clients would take a minute
		if of.logins > 0 {
			skip = append(skip, "kfake", "kafka", "kafka-flush", "kafka-tuned") // only leat has a variant that authenticates
		}
		l := load{part: "sync", name: fmt.Sprintf("sync-%d-%d", of.clients, of.logins), nodes: of.nodes, run: of.run, skip: skip}
		if of.clients == 1 && of.logins == 0 {
			l.baseline = of.onDisk
		}
		loads = append(loads, l)
	}
	of := transactionLoad{records: s.scaled(20_000), perTransaction: 100}
	loads = append(loads, load{part: "transactions", name: "transactions", nodes: 1, run: of.run})
	share := shareLoad{records: s.scaled(500_000)}
	loads = append(loads, load{part: "share", name: "share", nodes: 1, run: share.run, skip: []string{"kfake", "kfake-fsync", aclSystem}})
	space := spaceLoad{records: s.scaled(20_000)}
	loads = append(loads, load{part: "space", name: "space", nodes: 1, run: space.run, noWarmUp: true})
	aggregate := aggregateLoad{records: s.scaled(2_000_000)}
	loads = append(loads, load{part: "aggregate", name: "aggregate", nodes: 1, run: aggregate.run, noWarmUp: true, skip: []string{"kfake", "kfake-fsync", aclSystem}})
	streams := kafkaStreamsLoad{records: s.scaled(100_000)}
	return append(loads, load{part: "streams", name: "streams", nodes: 1, run: streams.run, noWarmUp: true, skip: []string{"kfake", "kfake-fsync", aclSystem}})
}

// clusterLoads returns the multi-node workloads.
func (s *settings) clusterLoads() (loads []load) {
	throughput := throughputLoad{nodes: clusterNodes, size: size1KiB, records: s.scaled(150_000)}
	loads = append(loads, load{part: "cluster", name: "cluster-stream", nodes: throughput.nodes, run: throughput.run})
	for _, of := range []syncLoad{
		{nodes: clusterNodes, clients: 128, partitions: 128, pinned: true, records: s.scaled(6_000), bytes: size1KiB.bytes},
		{nodes: clusterNodes, clients: 1, partitions: partitions, records: s.scaled(1_000), bytes: size1KiB.bytes},
	} {
		loads = append(loads, load{part: "cluster", name: fmt.Sprintf("cluster-sync-%d", of.clients), nodes: of.nodes, run: of.run})
	}
	crash := failover{nodes: clusterNodes, partitions: failoverPartitions, steady: time.Duration(s.scaled(1000)) * time.Millisecond}
	return append(loads, load{part: "failover", name: "failover", nodes: crash.nodes, run: crash.run, noWarmUp: true})
}

// runLoads runs the selected workloads, which must all have the same node count. The clusters of
// all systems stay up together and run each workload in turn.
func (s *settings) runLoads(ctx context.Context, w *workspace, systems []system, loads []load, r *reporter, progress func(string)) (err error) {
	loads = slices.DeleteFunc(loads, func(l load) bool { return !selected(s.only, l.part) })
	if len(loads) == 0 {
		return nil
	}
	nodes := loads[0].nodes
	var clusters []*cluster
	defer func() {
		for _, c := range clusters {
			// The data is not needed again, and the last Kafka node cannot shut down without a quorum.
			for _, b := range c.nodes {
				err = errors.Join(err, b.kill())
			}
		}
	}()
	for _, sys := range systems {
		progress(fmt.Sprintf("starting %s%s", sys.name, nodesSuffix(nodes)))
		c, err := w.launch(ctx, sys, nodes)
		if err != nil {
			return err
		}
		clusters = append(clusters, c)
		if _, err := c.firstAck(ctx, true); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(loads, func(l load) bool { return l.part == "stream" || l.part == "cluster" }) {
		if err := idleMemory(ctx, clusters, r); err != nil {
			return err
		}
	}
	for _, l := range loads {
		for round := range s.rounds + 1 {
			r.warmUp = round == 0
			if r.warmUp && l.noWarmUp {
				continue
			}
			for i := range clusters {
				c := clusters[(i+round)%len(clusters)]
				if slices.Contains(l.skip, c.system.name) {
					continue
				}
				progress(fmt.Sprintf("round %d: %s: %s", round, l.name, c.system.name))
				dropCaches()
				if err := s.runRound(ctx, l, c, round, r); err != nil {
					return fmt.Errorf("%s: %s: %w", l.name, c.system.name, err)
				}
			}
			if l.baseline != nil {
				dropCaches()
				if err := l.baseline(ctx, w, r); err != nil {
					return fmt.Errorf("%s: raw disk: %w", l.name, err)
				}
			}
		}
	}
	return nil
}

// jvmWarmUpMillis is the least time for which a JVM runs a load before it is measured.
const jvmWarmUpMillis = 8000

// runRound runs a load once. In the warm-up round of a JVM it repeats the load for jvmWarmUpMillis.
func (s *settings) runRound(ctx context.Context, l load, on *cluster, round int, r *reporter) error {
	for n, start := 0, time.Now(); ; n++ {
		err := l.run(ctx, on, fmt.Sprintf("%s-%d-%d", l.name, round, n), r)
		if err != nil || !r.warmUp || !on.system.jvm || time.Since(start).Milliseconds() >= int64(s.scaled(jvmWarmUpMillis)) {
			return err
		}
	}
}

// idleMemory measures each cluster's memory before any workload has run.
func idleMemory(ctx context.Context, clusters []*cluster, r *reporter) error {
	for i, c := range clusters {
		if i == 0 {
			if err := c.pause(ctx, 3*time.Second); err != nil {
				return err
			}
		}
		idle, err := c.residentMiB()
		if err != nil {
			return err
		}
		r.add(sample{bench: "KafkaMemory" + nodesSuffix(len(c.nodes)) + "/load=none", system: c.system.name, value: idle, unit: "RSS-MiB"})
	}
	return nil
}

// dropCaches flushes dirty pages, so that one system's writes do not slow the next, and drops the page
// cache. On a virtual machine, memory beyond the first few gigabytes can be half as fast, and the
// system that fills the cache first would leave that memory to the others. Dropping the cache
// requires root; without it, results are valid only for the first few gigabytes.
func dropCaches() {
	unix.Sync()
	_ = os.WriteFile("/proc/sys/vm/drop_caches", []byte("1"), 0)
}
