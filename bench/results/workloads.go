package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// workload is a set of Go benchmarks that alternate, one run of wire, or one test.
type workload struct {
	name   string // section/workload
	rounds int    // measured rounds

	benchmarks []string // full names, without "Benchmark"
	benchtime  string
	timeout    time.Duration // replaces benchmarkTimeout
	warmUp     bool          // an extra first round is discarded, because new disk blocks are slower than reused ones

	wire string // wire's flags; wire alternates its systems and discards its own warm-up round
	test string // a soak test that prints samples, because only tests can run on virtual time
}

func (w workload) section() string {
	section, _, _ := strings.Cut(w.name, "/")
	return section
}

// jobs names the parts of the workload that succeed or fail separately.
func (w workload) jobs() []string {
	if w.wire != "" || w.test != "" {
		return []string{w.name}
	}
	return w.benchmarks
}

// replicaMiB is the size of the new replica and of the backup.
const replicaMiB = "512"

// Benchmark names, without the system.
const (
	produce1KiB = "Produce/size=1KiB/acks=all"
	produce100B = "Produce/size=100B/acks=all"
	sync64      = "ProduceSync/writers=64/size=1KiB"
	sync1       = "ProduceSync/writers=1/size=1KiB"
	cancelable  = "/context=cancelable"
	besideBulk  = "ProduceBesideBulk"
	otherTopic  = "/topic=other"
	sameTopic   = "/topic=same"
	consumeDisk = "Consume/size=100B/from=disk"
	consumeTail = "Consume/size=100B/from=tail"
	openEmpty   = "Open/size=empty"
	open1GiB    = "Open/size=1GiB"

	fewUnkeyed  = "Partitions/n=6/keys=0/size=1KiB"
	manyUnkeyed = "Partitions/n=1000/keys=0/size=1KiB"
	fewKeyed    = "Partitions/n=6/keys=100000/size=1KiB"
	manyKeyed   = "Partitions/n=1000/keys=100000/size=1KiB"

	update1  = "Update/callers=1"
	update64 = "Update/callers=64"
	process  = "Process"
	getWarm  = "TableGet/rows=1000000/from=warm"
	getCold  = "TableGet/rows=1000000/from=cold"

	kvGet         = "KeyValue/op=get/callers=1"
	kvGet64       = "KeyValue/op=get/callers=64"
	staleGet      = "ClusterStaleGet/callers=1"
	kvPut1        = "KeyValue/op=put/callers=1"
	kvPut64       = "KeyValue/op=put/callers=64"
	kvIncrement1  = "KeyValue/op=increment/callers=1"
	kvIncrement3  = "KeyValue/op=increment/callers=3"
	kvIncrement64 = "KeyValue/op=increment/callers=64"

	eventsSingly  = "Events/values=json/into=topic/callers=1"
	eventsBatched = "Events/values=json/into=topic/callers=64"
	eventsTable   = "Events/values=json/into=table/callers=64"
	insertNew     = "InsertNew"

	streams         = "Streams/events=1x"
	tenTimesStreams = "Streams/events=10x"

	queuePlain   = "Queue/jobs=plain"
	queueOrdered = "Queue/jobs=ordered"
	queueInTx    = "Queue/jobs=transactional"
	noneDelayed  = "QueueDelayed/delayed=0"
	manyDelayed  = "QueueDelayed/delayed=10000000"

	clusterProduce = "ClusterProduce/size=1KiB/partitions=6"
	clusterSync128 = "ClusterProduceSync/size=1KiB/partitions=128/producers=128"
	clusterSync1   = "ClusterProduceSync/size=1KiB/partitions=1/producers=1"
	clusterIdle    = "ClusterIdle/partitions=10000"
	newReplica     = "ClusterNewReplica/size=" + replicaMiB + "MiB"
	backup         = "ClusterCheckpoint/to=same-disk/size=" + replicaMiB + "MiB"
)

// workloads returns all workloads, in the order in which they run. The sizes and rounds are chosen
// so that a run on two slow cores fits the default -timeout, and no workload stores more than 12 GiB.
// Starting a JVM or a cluster takes longer than most measurements, so those workloads have few rounds.
func workloads() []workload {
	return []workload{
		{name: "embedded/produce-1KiB", rounds: 3, warmUp: true, benchtime: "300000x", benchmarks: on(produce1KiB, "leat", "leat-acks1", "jetstream", "jetstream-tuned", "kfake-fsync", "disk")},
		{name: "embedded/produce-100B", rounds: 3, benchtime: "1s", benchmarks: on(produce100B, "leat", "jetstream", "jetstream-tuned", "kfake", "disk")},
		{name: "embedded/sync-64", rounds: 3, benchtime: "25000x", benchmarks: on(sync64, "leat", "jetstream", "jetstream-tuned", "kfake-fsync")},
		{name: "embedded/sync-1", rounds: 3, benchtime: "2000x", benchmarks: slices.Concat(
			on(sync1, "leat", "disk", "leat-acks1", "jetstream-tuned"), on(sync1+cancelable, "leat-acks1", "jetstream-tuned"), onLeat(update1))},
		{name: "embedded/beside-bulk", rounds: 3, benchtime: "5000000x", benchmarks: onLeat(besideBulk+otherTopic, besideBulk+sameTopic)},
		{name: "embedded/consume-disk", rounds: 1, benchtime: "1s", benchmarks: on(consumeDisk, "leat", "jetstream")},
		{name: "embedded/consume-tail", rounds: 3, benchtime: "250ms", benchmarks: on(consumeTail, "leat", "jetstream")},
		latency(latencyRates[0]), latency(latencyRates[1]),
		latency(latencyRates[2], onLeat(warmEndToEnd(latencyRates[2]))...),
		latency(latencyRates[3], onLeat(warmEndToEnd(latencyRates[3]), afterBurst)...),
		{name: "embedded/partitions", rounds: 3, benchtime: "200000x", benchmarks: onLeat(fewUnkeyed, manyUnkeyed, fewKeyed, manyKeyed)},
		{name: "embedded/open", rounds: 1, benchtime: "5x", benchmarks: append(on(openEmpty, "leat", "jetstream"), on(open1GiB, "leat", "jetstream")...)},
		{name: "embedded/events", rounds: 1, benchtime: "1x", benchmarks: slices.Concat(
			on(eventsSingly, "leat", "sqlite", "jetstream", "jetstream-s2"), onLeat(eventsBatched), on(eventsTable, "leat", "sqlite"))},
		{name: "embedded/queue", rounds: 3, benchtime: "1s", benchmarks: append(on(queuePlain, "leat", "jetstream", "jetstream-tuned", "jetstream-fsync", "goqite"), onLeat(queueOrdered, queueInTx)...)},
		{name: "embedded/queue-delayed", rounds: 1, benchtime: "3000000x", benchmarks: onLeat(noneDelayed, manyDelayed)},

		{name: "tables/update-64", rounds: 3, benchtime: "15000x", benchmarks: onLeat(update64)},
		{name: "tables/process", rounds: 3, benchtime: "200000x", benchmarks: onLeat(process, "Cluster"+process)},
		{name: "tables/cluster-update", rounds: 3, benchtime: "1s", benchmarks: onLeat("Cluster"+kvGet, staleGet, "Cluster"+kvGet64, "Cluster"+update64, "Cluster"+queueInTx)},
		{name: "tables/hot-row", rounds: 3, benchtime: "1s", benchmarks: append(
			onLeat("Cluster"+kvIncrement1, "Cluster"+kvIncrement3), on("Cluster"+kvIncrement64, "leat", "jetstream")...)},
		{name: "tables/get", rounds: 1, benchtime: "500000x", benchmarks: onLeat(getWarm, getCold)},
		{name: "tables/insert-new", rounds: 1, benchtime: "1x", benchmarks: onLeat(insertNew)},
		{name: "tables/key-value", rounds: 2, benchtime: "500ms", benchmarks: slices.Concat(
			on(kvGet, "leat", "jetstream", "bbolt"),
			on(kvPut1, "leat", "jetstream", "jetstream-fsync", "bbolt"),
			on(kvPut64, "leat", "jetstream", "jetstream-fsync", "bbolt-batch"),
			on(kvIncrement1, "leat", "jetstream", "jetstream-fsync", "bbolt"),
			on(kvIncrement64, "leat", "jetstream", "jetstream-fsync", "bbolt", "bbolt-batch"))},

		{name: "streams/all", rounds: 1, benchtime: "1x", timeout: 40 * time.Minute, benchmarks: []string{"Streams"}}, // runs its own rounds

		{name: "kafka/produce-consume", rounds: 3, wire: "-only stream,sync,acks1 -systems leat,leat-rights,kfake,kafka,kafka-flush"},
		{name: "kafka/beside-bulk", rounds: 3, wire: "-only beside-bulk -systems leat,kafka-flush"},
		{name: "kafka/transactions", rounds: 2, wire: "-only transactions,streams -systems leat,kafka,kafka-tuned"},
		{name: "kafka/aggregate", rounds: 2, wire: "-only aggregate -systems leat,kafka"},
		{name: "kafka/share", rounds: 2, wire: "-only share -systems leat,leat-tuned,kafka-tuned"},
		{name: "kafka/share-defaults", rounds: 1, wire: "-only share -systems kafka -scale 0.2"},
		{name: "kafka/space", rounds: 1, wire: "-only space -systems kafka"},
		{name: "kafka/start", rounds: 1, wire: "-only start -systems leat,kafka"},
		{name: "kafka/idle", rounds: 1, wire: "-only idle -systems leat"},
		{name: "kafka/three-nodes", rounds: 2, wire: "-only cluster,failover -systems leat,kafka"},
		{name: "kafka/failover-tuned", rounds: 2, wire: "-only failover -systems kafka-tuned"},

		{name: "mirror/loopback", rounds: 2, wire: "-only mirror -systems kafka"},
		{name: "mirror/rtt-heap", rounds: 1, wire: "-only mirror-rtt,mirror-heap -systems kafka"},
		{name: "mirror/outage", rounds: 1, test: "TestMirrorOutage"},

		{name: "cluster/produce", rounds: 3, benchtime: "150000x", benchmarks: on(clusterProduce, "leat", "jetstream", "jetstream-tuned")},
		{name: "cluster/sync-128", rounds: 3, benchtime: "30000x", benchmarks: on(clusterSync128, "leat", "jetstream")},
		{name: "cluster/sync-1", rounds: 3, benchtime: "1500x", benchmarks: append(on(clusterSync1, "leat", "jetstream", "jetstream-fsync"), onLeat("Cluster"+update1)...)},
		{name: "cluster/faults", rounds: 1, benchtime: "3x", benchmarks: onLeat("ClusterFailover", "ClusterRestart")},
		{name: "cluster/idle", rounds: 1, benchtime: "1x", benchmarks: onLeat(clusterIdle)},
		{name: "cluster/partitions", rounds: 1, benchtime: "200000x", benchmarks: onLeat("Cluster"+fewKeyed, "Cluster"+manyKeyed)},
		{name: "cluster/new-replica", rounds: 1, benchtime: "1x", benchmarks: onLeat(newReplica)},
		{name: "cluster/backup", rounds: 1, benchtime: "1x", benchmarks: onLeat(backup)},
	}
}

// latencyRates are the records per second of the latency curve.
var latencyRates = []int{1_000, 10_000, 50_000, 120_000}

// latencySystems are compared with leat at each rate.
var latencySystems = []string{"file", "disk", "jetstream"}

func endToEnd(rate int) string { return fmt.Sprintf("EndToEnd/rate=%d/size=1KiB", rate) }

func warmEndToEnd(rate int) string { return fmt.Sprintf("EndToEndWarm/rate=%d/size=1KiB", rate) }

const afterBurst = "EndToEndAfterBurst/rate=120000/size=1KiB"

// latency returns the workload of one rate. It discards a round, because the disk pauses seconds after the
// writes of the previous workload.
func latency(rate int, more ...string) workload {
	return workload{name: fmt.Sprint("embedded/latency-", rate), rounds: 3, warmUp: true, benchtime: "1s",
		benchmarks: slices.Concat(onLeat(endToEnd(rate)), on(endToEnd(rate), latencySystems...), more)}
}

func fullName(benchmark, system string) string { return benchmark + "/system=" + system }

// on returns the full names of one benchmark on several systems.
func on(benchmark string, systems ...string) (names []string) {
	for _, system := range systems {
		names = append(names, fullName(benchmark, system))
	}
	return names
}

// onLeat returns the full names of several benchmarks on leat.
func onLeat(benchmarks ...string) (names []string) {
	for _, benchmark := range benchmarks {
		names = append(names, fullName(benchmark, "leat"))
	}
	return names
}
