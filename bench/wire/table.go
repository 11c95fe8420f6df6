package main

import (
	"fmt"
	"io"
	"math"
	"strings"
)

// goal is a table row: a target for leat, either absolute or relative to another system.
type goal struct {
	workload    string
	bench, unit string
	against     string  // the baseline system; empty for an absolute target
	bound       float64 // target for leat's ratio to the baseline, or for leat's value
	most        bool    // bound is a maximum rather than a minimum
}

func goals() []goal {
	throughput := func(verb string, of size) string { return throughputLoad{nodes: 1, size: of}.name(verb) }
	sync1, sync64 := syncLoad{nodes: 1, clients: 1, partitions: partitions}.name(), syncLoad{nodes: 1, clients: 64, partitions: partitions}.name()
	three1 := syncLoad{nodes: clusterNodes, clients: 1, partitions: partitions}.name()
	three128 := syncLoad{nodes: clusterNodes, clients: 128, partitions: 128}.name()
	crash := failover{nodes: clusterNodes, partitions: failoverPartitions}.name()
	idle := idleLoad{consumers: 1000, groups: 100}.name()
	transactions := transactionLoad{perTransaction: 100}.name()
	rate := "records/s"
	return []goal{
		{"produce 1 KiB, acks=all, fsynced", throughput("Produce", size1KiB), rate, "kfake-fsync", 0.95, false},
		{"the same", throughput("Produce", size1KiB), rate, "kafka-flush", 1.2, false},
		{"the same", throughput("Produce", size1KiB), rate, "kafka", 1.0, false},
		{"produce 100 B", throughput("Produce", size100B), rate, "kfake", 0.9, false},
		{"the same", throughput("Produce", size100B), rate, "kafka-flush", 1.2, false},
		{"the same", throughput("Produce", size100B), rate, "kafka", 1.0, false},
		{"consume 1 KiB", throughput("Consume", size1KiB), rate, "kfake", 1.0, false},
		{"the same", throughput("Consume", size1KiB), rate, "kafka", 1.0, false},
		{"consume 100 B", throughput("Consume", size100B), rate, "kfake", 1.0, false},
		{"the same", throughput("Consume", size100B), rate, "kafka", 1.0, false},
		{"one sync client, 1 KiB, p50", sync1, "p50-us", "kafka-flush", 0.5, true},
		{"the same", sync1, "p50-us", "kafka", 1.0, true},
		{"64 sync clients, 1 KiB, acks/s", sync64, rate, "kafka-flush", 3, false},
		{"the same", sync64, rate, "kafka", 1.0, false},
		{"transactions of 100 records of 1 KiB", transactions, rate, "kafka-flush", 2, false},
		{"the same", transactions, rate, "kafka", 1.0, false},
		{"rights and 10,000 rules, produce 100 B: of the rate without", throughput("Produce", size100B), rate, aclSystem, 1.03, true},
		{"the same, consume 100 B", throughput("Consume", size100B), rate, aclSystem, 1.03, true},
		{"resident memory, idle", "KafkaMemory/load=none", "RSS-MiB", "kafka", 1.0 / 5, true},
		{"the same under load, 1 KiB", "KafkaMemory/load=1KiB", "RSS-MiB", "kafka", 1.0 / 3, true},
		{"the same under load, 100 B", "KafkaMemory/load=100B", "RSS-MiB", "kafka", 1.0 / 3, true},
		{"start to the first acknowledged record, new directory", "KafkaStart/dir=fresh", "ms", "kafka", 1.0 / 20, true},
		{"the same, existing directory", "KafkaStart/dir=existing", "ms", "kafka", 1.0 / 20, true},
		{"1,000 idle consumers in 100 groups: of a core", idle, "core-%", "", 10, true},
		{"the same: memory of each", idle, "KiB/consumer", "", 100, true},
		{"three nodes: produce 1 KiB", throughputLoad{nodes: clusterNodes, size: size1KiB}.name("Produce"), rate, "kafka", 1.5, false},
		{"three nodes: one sync client, p50", three1, "p50-us", "kafka", 0.3, true},
		{"three nodes: 128 sync clients on 128 partitions, acks/s", three128, rate, "kafka", 5, false},
		{"three nodes, a leader killed: longest time without an ack", crash, "pause-ms", "", 2000, true},
		{"the same", crash, "pause-ms", "kafka", 1, true},
	}
}

// table writes the goals that have results, as Markdown.
func (r *results) table(out io.Writer) error {
	var t strings.Builder
	t.WriteString("| workload | unit | leat | peer | ratio | wanted | |\n|---|---|---:|---|---:|---:|---|\n")
	for _, g := range goals() {
		ours, least, most, ok := r.median(g.bench, "leat", g.unit)
		if !ok {
			continue
		}
		sign, measurement, bound := ">=", ours, figure(g.bound)
		if g.most {
			sign = "<="
		}
		peer, ratio := "", ""
		if g.against != "" {
			theirs, l, m, ok := r.median(g.bench, g.against, g.unit)
			if !ok {
				continue
			}
			measurement, bound = ours/theirs, fmt.Sprintf("%.2f x", g.bound)
			peer = fmt.Sprintf("%s %s (%s to %s)", g.against, figure(theirs), figure(l), figure(m))
			ratio = fmt.Sprintf("%.3g", measurement)
		}
		verdict := "met"
		if g.most && measurement > g.bound || !g.most && measurement < g.bound {
			verdict = "**missed**"
		}
		fmt.Fprintf(&t, "| %s | %s | %s (%s to %s) | %s | %s | %s %s | %s |\n",
			g.workload, g.unit, figure(ours), figure(least), figure(most), peer, ratio, sign, bound, verdict)
	}
	_, err := io.WriteString(out, t.String())
	return err
}

// figure formats a number with about three significant digits.
func figure(v float64) string {
	switch {
	case v >= 999_500:
		return fmt.Sprintf("%.2fM", v/1e6)
	case v >= 9_995:
		return fmt.Sprintf("%.0fk", v/1e3)
	case v >= 100:
		return fmt.Sprintf("%.0f", math.Round(v))
	}
	return fmt.Sprintf("%.3g", v)
}
