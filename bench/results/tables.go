package main

import (
	"slices"
	"strings"
)

// table is a generated block of a page.
type table struct {
	name     string // as in the page's marker
	headline bool   // in the README's form
	rows     []row
}

// row is a figure of leat, and the figures that it is compared with.
type row struct {
	label   string
	leat    series
	peers   []peer
	divisor float64 // converts the series' unit to the label's
	suffix  string  // follows each figure of a headline
}

type peer struct {
	label string
	series
}

// systemLabels holds the names that the tables use for the systems.
var systemLabels = map[string]string{
	"leat": "leat", "jetstream": "JetStream", "jetstream-fsync": "JetStream with fsync", "jetstream-tuned": "JetStream, tuned",
	"kafka": "Kafka", "kafka-flush": "Kafka with fsync", "kafka-tuned": "Kafka, tuned",
	"kfake": "kfake", "kfake-fsync": "kfake with fsync",
	"disk": "raw disk", "file": "plain file", "goqite": "goqite with fsync",
	"bbolt": "bbolt", "bbolt-batch": "bbolt with `Batch`",
	"franz-go": "plain producer", "mirrormaker": "MirrorMaker 2",
	"sqlite": "SQLite", "jetstream-s2": "JetStream with S2", "kafka-zstd": "Kafka, if the producer uses zstd",
}

// newRow returns a row that compares leat with other systems in the same benchmark.
func newRow(label, benchmark, unit string, systems ...string) row {
	r := row{label: label, leat: series{fullName(benchmark, "leat"), unit}, divisor: 1}
	for _, system := range systems {
		r.peers = append(r.peers, peer{systemLabels[system], series{fullName(benchmark, system), unit}})
	}
	return r
}

// against adds a comparison with another figure of leat.
func (r row) against(label, benchmark, unit string) row {
	r.peers = append(r.peers, peer{label, series{fullName(benchmark, "leat"), unit}})
	return r
}

// withPeersOf adds the comparisons of another row.
func (r row) withPeersOf(other row) row {
	r.peers = append(r.peers, other.peers...)
	return r
}

// on replaces leat with one of its variants.
func (r row) on(variant string) row {
	r.leat.benchmark = strings.TrimSuffix(r.leat.benchmark, "leat") + variant
	return r
}

func (r row) dividedBy(divisor float64) row {
	r.divisor = divisor
	return r
}

// headlineLabels holds the README's names for the systems. Each says whether the system fsyncs, as leat does.
var headlineLabels = map[string]string{
	"jetstream": "JetStream, no fsync", "jetstream-tuned": "JetStream, tuned, no fsync", "jetstream-fsync": "JetStream with fsync",
	"kafka": "Kafka, no fsync", "kafka-flush": "Kafka with fsync", "disk": "raw disk with fsync",
}

// throughputHeadline returns a row of the README that compares leat's records per second with one system's.
func throughputHeadline(label, benchmark, system string) row {
	r := newRow(label, benchmark, rate, system)
	r.peers[0].label, r.suffix = headlineLabels[system], "/s"
	return r
}

// latencyHeadline returns a row of the README that compares leat's median latency with one system's.
func latencyHeadline(label, benchmark, system string) row {
	r := newRow(label, benchmark, "p50-us", system).dividedBy(1e3)
	r.peers[0].label, r.suffix = headlineLabels[system], " ms"
	return r
}

// spaceHeadline returns a row of the README that compares the disk space of an event with one system's.
func spaceHeadline(system string) row {
	r := newRow("Embedded: disk space", eventsSingly, diskSpace, system)
	r.suffix = " B"
	return r
}

// streamAppendHeadline returns a row of the README that compares leat with the peer that appends fastest.
func streamAppendHeadline() row {
	r := newRow("Event streams: appends of 64 callers", streams, "appends/s", "jetstream-fsync")
	r.suffix = "/s"
	return r
}

// streamReadHeadline returns a row of the README that compares leat with the peer that reads fastest.
func streamReadHeadline() row {
	r := newRow("Event streams: reading 20 events", streams, "read-ns", "sqlite").dividedBy(1e6)
	r.peers[0].label, r.suffix = "SQLite with fsync", " ms"
	return r
}

// aggregateRow returns a row that compares an aggregate with Kafka Streams.
func aggregateRow(label, peer, suffix string) row {
	r := newRow(label, "Aggregate/rows=6k", rate, "kafka")
	r.peers[0].label, r.suffix = peer, suffix
	return r
}

// aclRow returns a row that compares leat with and without authentication and ACLs.
func aclRow(label, benchmark, unit string) row {
	return newRow(label, benchmark, unit).against("no authentication", benchmark, unit).on("leat-rights")
}

// latencyRows returns the percentiles at each rate, in milliseconds.
func latencyRows() (rows []row) {
	for _, rate := range latencyRates {
		rows = append(rows,
			newRow(figure(float64(rate))+" records/s: p50, ms", endToEnd(rate), "p50-us", latencySystems...).dividedBy(1e3),
			newRow(figure(float64(rate))+" records/s: p99, ms", endToEnd(rate), "p99-us", latencySystems...).dividedBy(1e3))
	}
	for _, rate := range latencyRates[2:] {
		warm := newRow(figure(float64(rate))+" records/s on a warm log: p50, ms", warmEndToEnd(rate), "p50-us")
		rows = append(rows, warm.withPeersOf(newRow("", endToEnd(rate), "p50-us", "file")).dividedBy(1e3))
	}
	highest := endToEnd(latencyRates[len(latencyRates)-1])
	return append(rows, newRow("highest rate after a burst: p50, ms", afterBurst, "p50-us").against("no burst", highest, "p50-us").dividedBy(1e3))
}

// besideBulkRows returns the figures of a synchronous producer beside a bulk producer.
func besideBulkRows(prefix, benchmark string, systems ...string) []row {
	return []row{
		newRow(prefix+": p99 of the sync producer, ms", benchmark+otherTopic, "p99-us", systems...).dividedBy(1e3),
		newRow("… if both write to the same partitions", benchmark+sameTopic, "p99-us", systems...).dividedBy(1e3),
		newRow(prefix+": the bulk producer, records/s", benchmark+otherTopic, rate, systems...),
	}
}

// standaloneRow returns a row that compares a benchmark's variant on three nodes with the benchmark.
func standaloneRow(label, benchmark, unit string) row {
	return newRow(label, "Cluster"+benchmark, unit).against("standalone", benchmark, unit)
}

// mirrorRows returns the figures of the mirror. Most have a second row for its exactly-once mode.
func mirrorRows() []row {
	modes := func(label, benchmark, unit string, systems ...string) []row {
		return []row{newRow(label, benchmark, unit, systems...),
			newRow("… with `ExactlyOnce`", benchmark, unit, systems...).on("leat-exactly-once")}
	}
	const heap = "MirrorHeap/to=kafka/backlog=1GiB"
	return slices.Concat(
		modes("into Kafka, 6 partitions, records/s", "Mirror/to=kafka/rtt=0ms/partitions=6", rate, "franz-go", "mirrormaker"),
		modes("into Kafka, 100 ms round trip, 6 partitions, MB/s", "Mirror/to=kafka/rtt=100ms/partitions=6", "MB/s"),
		modes("into Kafka, 100 ms round trip, one partition, MB/s", "Mirror/to=kafka/rtt=100ms/partitions=1", "MB/s"),
		[]row{newRow("from Kafka, 100 ms round trip, 6 partitions, MB/s", "Mirror/from=kafka/rtt=100ms/partitions=6", "MB/s")},
		modes("a backlog of 1 GiB: additional live heap, MiB", heap, "live-MiB"),
		modes("a backlog of 1 GiB: additional heap in use, MiB", heap, "in-use-MiB"),
		modes("to the hub: longest time to resume after refused connections, s", "MirrorOutage/to=hub/link=refused", "resume-s"),
		modes("to the hub: after a black hole, s", "MirrorOutage/to=hub/link=black-hole", "resume-s"),
		modes("from the hub: after refused connections, s", "MirrorOutage/from=hub/link=refused", "resume-s"),
		modes("from the hub: after a black hole, s", "MirrorOutage/from=hub/link=black-hole", "resume-s"))
}

// streamRows returns the figures of event streams.
func streamRows() []row {
	const jetStream = "jetstream-fsync"
	appends := newRow("64 callers append at an expected version, appends/s", streams, "appends/s", jetStream, "sqlite")
	appends.peers = append(appends.peers, peer{"SQLite with group commit", series{fullName(streams, "sqlite"), "grouped-appends/s"}})
	withPeers := func(label, unit string) row {
		r := newRow(label, streams, unit, "sqlite", jetStream)
		r.peers[1].label = systemLabels["jetstream"] // fsync affects only the appends
		return r
	}
	tenTimes := func(label, unit string) row {
		return newRow("ten times the events: "+label, tenTimesStreams, unit).against("two million", streams, unit)
	}
	return []row{
		appends,
		withPeers("read a stream of 20 events, us", "read-ns").dividedBy(1e3),
		withPeers("read a stream: CPU, us", "read-cpu-ns").dividedBy(1e3),
		withPeers("resident memory while reading, MiB", "RSS-MiB"),
		withPeers("open and read the first stream, ms", "open-ms"),
		tenTimes("CPU of a read, us", "read-cpu-ns").dividedBy(1e3),
		tenTimes("resident memory, MiB", "RSS-MiB"),
		tenTimes("open and read the first stream, ms", "open-ms"),
		newRow("an append with 10,000 followers: CPU, us", streams, "followed-cpu-ns").
			against("no followers", streams, "unfollowed-cpu-ns").dividedBy(1e3),
		withPeers("an event, B on disk", diskSpace),
	}
}

// Names of wire's results, without the system.
const (
	wireProduce1KiB = "KafkaProduce/size=1KiB/partitions=6"
	wireProduce100B = "KafkaProduce/size=100B/partitions=6"
	wireConsume1KiB = "KafkaConsume/size=1KiB/partitions=6"
	wireConsume100B = "KafkaConsume/size=100B/partitions=6"
	wireSync1       = "KafkaProduceSync/clients=1/size=1KiB/partitions=6"
	acks1           = "/acks=1"
	wireShare       = "KafkaShare/size=200B/partitions=1"
	wireIdle        = "KafkaIdle/consumers=1000/groups=100"
	wire3Produce    = "KafkaProduce/nodes=3/size=1KiB/partitions=6"
	wire3Sync128    = "KafkaProduceSync/nodes=3/clients=128/size=1KiB/partitions=128"
	wire3Failover   = "KafkaFailover/nodes=3/partitions=12"
)

// Units that many rows use.
const rate, operations, serverCPU = "records/s", "ops/s", "server-ns/record"

// diskSpace is the unit of the only sizes in the README.
const diskSpace = "disk-B/record"

func tables() []table {
	plainJobs := newRow("", queuePlain, rate, "jetstream-tuned", "goqite")
	return []table{
		{name: "headline", headline: true, rows: []row{
			throughputHeadline("Embedded: throughput", produce1KiB, "disk"),
			throughputHeadline("Embedded: throughput", produce1KiB, "jetstream-tuned"),
			latencyHeadline("Embedded: latency", sync1, "jetstream-tuned"),
			latencyHeadline("Embedded: latency with `AcksLeader`", sync1, "jetstream-tuned").on("leat-acks1"),
			aggregateRow("Embedded: aggregates", "Kafka Streams, exactly once, no fsync", "/s"),
			streamAppendHeadline(),
			streamReadHeadline(),
			spaceHeadline("sqlite"),
			spaceHeadline("jetstream-s2"),
			throughputHeadline("Kafka protocol: throughput", wireProduce1KiB, "disk"),
			throughputHeadline("Kafka protocol: throughput", wireProduce1KiB, "kafka-flush"),
			throughputHeadline("Kafka protocol: throughput", wireProduce1KiB, "kafka"),
			latencyHeadline("Kafka protocol: latency", wireSync1, "kafka-flush"),
			latencyHeadline("Kafka protocol: latency", wireSync1, "kafka"),
			latencyHeadline("Three embedded nodes: latency", clusterSync1, "jetstream-fsync"),
			latencyHeadline("Three embedded nodes: latency", clusterSync1, "jetstream"),
		}},
		{name: "embedded", rows: []row{
			newRow("produce 1 KiB, 6 partitions, records/s", produce1KiB, rate, "jetstream", "jetstream-tuned", "kfake-fsync", "disk"),
			newRow("… with `AcksLeader`", produce1KiB, rate, "jetstream-tuned").on("leat-acks1"),
			newRow("produce 100 B, records/s", produce100B, rate, "jetstream", "jetstream-tuned", "kfake", "disk"),
			newRow("64 sync producers, 1 KiB, records/s", sync64, rate, "jetstream", "jetstream-tuned", "kfake-fsync"),
			newRow("one sync producer, p50, us", sync1, "p50-us", "disk"),
			newRow("… with `AcksLeader`", sync1, "p50-us", "jetstream-tuned").on("leat-acks1"),
			newRow("… with `AcksLeader` and a cancelable context", sync1+cancelable, "p50-us", "jetstream-tuned").on("leat-acks1"),
			newRow("one sync producer, p99, us", sync1, "p99-us", "disk"),
			newRow("consume 100 B from disk, records/s", consumeDisk, rate, "jetstream"),
			newRow("consume 100 B from the tail, records/s", consumeTail, rate, "jetstream"),
			newRow("1,000 partitions, without keys, records/s", manyUnkeyed, rate).against("6 partitions", fewUnkeyed, rate),
			newRow("1,000 partitions, 100,000 keys, records/s", manyKeyed, rate).against("6 partitions", fewKeyed, rate),
			newRow("write amplification, 1 KiB", produce1KiB, "disk-B/B"),
			newRow("write amplification, 100 B", produce100B, "disk-B/B"),
			newRow("open an empty log, ms", openEmpty, "ns/op", "jetstream").dividedBy(1e6),
			newRow("open 1 GiB, ms", open1GiB, "ns/op", "jetstream").dividedBy(1e6),
			newRow("resident memory added by an idle, empty Log, MiB", openEmpty, "added-RSS-MiB"),
		}},
		{name: "events", rows: []row{
			newRow("one record in each batch, B on disk", eventsSingly, diskSpace, "sqlite", "jetstream", "jetstream-s2", "kafka"),
			newRow("64 sync producers, B on disk", eventsBatched, diskSpace, "kafka", "kafka-zstd"),
			newRow("a table with its log, B on disk", eventsTable, diskSpace, "sqlite"),
			newRow("64 sync producers: CPU, us", eventsBatched, "write-ns/record").dividedBy(1e3),
			newRow("consuming those records from disk: CPU, us", eventsBatched, "consume-ns/record").dividedBy(1e3),
			newRow("`Put`, 64 callers: CPU, us", eventsTable, "write-ns/record").dividedBy(1e3),
			newRow("`Get` of a row that is not cached: CPU, us", eventsTable, "get-ns/record").dividedBy(1e3),
			newRow("`Scan`: CPU, us", eventsTable, "scan-ns/record").dividedBy(1e3),
		}},
		{name: "latency", rows: latencyRows()},
		{name: "beside-bulk", rows: slices.Concat(besideBulkRows("embedded", besideBulk), besideBulkRows("Kafka protocol", "Kafka"+besideBulk, "kafka-flush"),
			[]row{newRow("Kafka protocol, both at the slower bulk rate: p99 of the sync producer, ms", "Kafka"+besideBulk+otherTopic+"/rate=equal", "p99-us", "kafka-flush").dividedBy(1e3)})},
		{name: "tables", rows: []row{
			newRow("`Update` of four batches and a row, one caller, p50, us", update1, "p50-us").against("`ProduceSync`", sync1, "p50-us"),
			newRow("`Update`, 64 callers, updates/s", update64, "updates/s"),
			newRow("`Update` that inserts a new key among 1.5 million: CPU, us", insertNew, "cpu-ns/op").dividedBy(1e3),
			newRow("`Process`: read and write a row and produce a record, records/s", process, rate),
			newRow("`Process`: CPU, us per record", process, "cpu-ns/op").dividedBy(1e3),
			newRow("`Table.Get`, one million rows, in memory, rows/s", getWarm, "rows/s"),
			newRow("`Table.Get`, starting with a cold page cache, rows/s", getCold, "rows/s"),
		}},
		{name: "tables-three-nodes", rows: []row{
			standaloneRow("`Update` of four batches and a row, one caller, p50, us", update1, "p50-us").against("`ProduceSync`", clusterSync1, "p50-us"),
			standaloneRow("`Update`, 64 callers, updates/s", update64, "updates/s"),
			standaloneRow("jobs with `Tx.Ack` and a row, jobs/s", queueInTx, rate),
			standaloneRow("`Process`, records/s", process, rate),
			standaloneRow("`Process`: CPU of all nodes, us per record", process, "cpu-ns/op").dividedBy(1e3),
			standaloneRow("`Table.Get`, one caller, rows/s", kvGet, operations),
			newRow("… with `AllowStale`", staleGet, operations).against("standalone", kvGet, operations),
			newRow("`Table.Get`, 64 callers, rows/s", "Cluster"+kvGet64, operations),
			standaloneRow("increment one row, one caller, updates/s", kvIncrement1, operations),
			newRow("increment one row, one caller on each node, updates/s", "Cluster"+kvIncrement3, operations).
				against("one caller", "Cluster"+kvIncrement1, operations),
			standaloneRow("increment one row, 64 callers, updates/s", kvIncrement64, operations).
				against("one caller", "Cluster"+kvIncrement1, operations).withPeersOf(newRow("", "Cluster"+kvIncrement64, operations, "jetstream")),
		}},
		{name: "key-value", rows: []row{
			newRow("get, one caller, rows/s", kvGet, operations, "jetstream", "bbolt"),
			newRow("put, one caller, rows/s", kvPut1, operations, "jetstream", "jetstream-fsync", "bbolt"),
			newRow("put, 64 callers, rows/s", kvPut64, operations, "jetstream", "jetstream-fsync", "bbolt-batch"),
			newRow("increment one row, one caller, updates/s", kvIncrement1, operations, "jetstream", "jetstream-fsync", "bbolt"),
			newRow("increment one row, 64 callers, updates/s", kvIncrement64, operations, "jetstream", "jetstream-fsync", "bbolt", "bbolt-batch"),
			newRow("increment one row, 64 callers, p99, ms", kvIncrement64, "p99-us", "jetstream", "jetstream-fsync", "bbolt", "bbolt-batch").dividedBy(1e3),
		}},
		{name: "aggregates", rows: []row{aggregateRow("6,000 rows, events/s", "Kafka Streams with `exactly_once_v2` and its record cache", "")}},
		{name: "streams", rows: streamRows()},
		{name: "queues", rows: []row{
			newRow("`Work`, jobs/s", queuePlain, rate, "jetstream", "jetstream-tuned", "jetstream-fsync", "goqite"),
			newRow("`Work`: CPU, us per job", queuePlain, "cpu-ns/op", "jetstream-tuned").dividedBy(1e3),
			newRow("with order by key, 100,000 keys, jobs/s", queueOrdered, rate).withPeersOf(plainJobs),
			newRow("with `Tx.Ack` and a row, jobs/s", queueInTx, rate).withPeersOf(plainJobs),
			newRow("with 10 million delayed records waiting, jobs/s", manyDelayed, rate).against("none", noneDelayed, rate),
			newRow("with the delayed records: resident memory, MiB", manyDelayed, "RSS-MiB").against("none", noneDelayed, "RSS-MiB"),
		}},
		{name: "kafka", rows: []row{
			newRow("produce 1 KiB, acks=all, records/s", wireProduce1KiB, rate, "kafka", "kafka-flush", "kfake", "disk"),
			newRow("… with acks=1", wireProduce1KiB+acks1, rate, "kafka"),
			newRow("produce 100 B, records/s", wireProduce100B, rate, "kafka", "kafka-flush", "kfake"),
			newRow("consume 1 KiB, records/s", wireConsume1KiB, rate, "kafka", "kfake"),
			newRow("consume 100 B, records/s", wireConsume100B, rate, "kafka", "kfake"),
			newRow("broker CPU to produce and consume 1 KiB, us per record", "KafkaProduceConsume/size=1KiB/partitions=6", serverCPU, "kafka").dividedBy(1e3),
			newRow("broker CPU with 100 B, us per record", "KafkaProduceConsume/size=100B/partitions=6", serverCPU, "kafka").dividedBy(1e3),
			newRow("one sync client, 1 KiB, p50, us", wireSync1, "p50-us", "kafka", "kafka-flush", "kfake", "disk"),
			newRow("… with acks=1", wireSync1+acks1, "p50-us", "kafka"),
			newRow("64 sync clients, 1 KiB, acks/s", "KafkaProduceSync/clients=64/size=1KiB/partitions=6", rate, "kafka", "kafka-flush"),
			newRow("transactions of 100 records of 1 KiB, records/s", "KafkaTransactions/records=100/size=1KiB/partitions=6", rate, "kafka", "kafka-tuned"),
			newRow("Kafka Streams with `exactly_once_v2`, one row and one output per record, records/s", "KafkaStreams/size=200B", rate, "kafka", "kafka-tuned"),
			newRow("a share consumer, one partition, 200 B, records/s", wireShare, rate, "kafka"),
			newRow("a tuned share consumer, records/s", wireShare, rate, "kafka-tuned").on("leat-tuned"),
			newRow("a tuned share consumer: broker CPU, us per record", wireShare, serverCPU, "kafka-tuned").on("leat-tuned").dividedBy(1e3),
			newRow("resident memory, idle, MiB", "KafkaMemory/load=none", "RSS-MiB", "kafka"),
			newRow("resident memory, producing and consuming 1 KiB, MiB", "KafkaMemory/load=1KiB", "RSS-MiB", "kafka"),
			newRow("resident memory with 100 B, MiB", "KafkaMemory/load=100B", "RSS-MiB", "kafka"),
			newRow("start to the first acknowledged record, new directory, ms", "KafkaStart/dir=fresh", "ms", "kafka"),
			newRow("start with an existing directory, ms", "KafkaStart/dir=existing", "ms", "kafka"),
			newRow("1,000 idle consumers in 100 groups, % of a core", wireIdle, "core-%"),
			newRow("memory per idle consumer, KiB", wireIdle, "KiB/consumer"),
		}},
		{name: "acls", rows: []row{
			aclRow("produce 100 B, records/s", wireProduce100B, rate),
			aclRow("consume 100 B, records/s", wireConsume100B, rate),
			aclRow("one sync client, p50, us", wireSync1, "p50-us"),
			aclRow("one sync client, p99, us", wireSync1, "p99-us"),
			aclRow("with 1,000 new connections per minute, p50, us", wireSync1+"/logins=1000", "p50-us"),
			aclRow("with 1,000 new connections per minute, p99, us", wireSync1+"/logins=1000", "p99-us"),
		}},
		{name: "three-nodes", rows: []row{
			newRow("produce 1 KiB, records/s", wire3Produce, rate, "kafka"),
			newRow("produce: CPU of all nodes, us per record", wire3Produce, serverCPU, "kafka").dividedBy(1e3),
			newRow("consume 1 KiB, records/s", "KafkaConsume/nodes=3/size=1KiB/partitions=6", rate, "kafka"),
			newRow("one sync client, p50, us", "KafkaProduceSync/nodes=3/clients=1/size=1KiB/partitions=6", "p50-us", "kafka"),
			newRow("128 sync clients on 128 partitions, acks/s", wire3Sync128, rate, "kafka"),
			newRow("128 sync clients: CPU of all nodes, us per record", wire3Sync128, serverCPU, "kafka").dividedBy(1e3),
			newRow("a leader killed: longest time without an ack, ms", wire3Failover, "pause-ms", "kafka", "kafka-tuned"),
			newRow("resident memory of all three, idle, MiB", "KafkaMemory/nodes=3/load=none", "RSS-MiB", "kafka"),
			newRow("resident memory under load, MiB", "KafkaMemory/nodes=3/load=1KiB", "RSS-MiB", "kafka"),
		}},
		{name: "mirror", rows: mirrorRows()},
		{name: "cluster", rows: []row{
			newRow("produce 1 KiB, 6 partitions, records/s", clusterProduce, rate, "jetstream", "jetstream-tuned"),
			newRow("produce: CPU of all nodes and the client, us per record", clusterProduce, "cpu-ns/op", "jetstream", "jetstream-tuned").dividedBy(1e3),
			newRow("produce: write amplification per replica", clusterProduce, "disk-B/B"),
			newRow("128 partitions, 128 sync producers, 1 KiB, records/s", clusterSync128, rate, "jetstream"),
			newRow("one sync producer, p50, us", clusterSync1, "p50-us", "jetstream", "jetstream-fsync"),
			newRow("one sync producer: allocated by all nodes, KiB per record", clusterSync1, "B/op").dividedBy(1 << 10),
			newRow("a node killed under load: longest time without an ack, median of three, ms", "ClusterFailover", "median-pause-ms"),
			newRow("rolling restart, three restarts: failed calls", "ClusterRestart", "errors"),
			newRow("rolling restart: median pause, ms", "ClusterRestart", "median-pause-ms"),
			newRow("rolling restart: longest pause, ms", "ClusterRestart", "longest-pause-ms"),
			newRow("10,000 partitions, idle: % of a core, three nodes", clusterIdle, "core-%"),
			newRow("10,000 partitions: resident memory of the largest node, MiB", clusterIdle, "RSS-MiB"),
			newRow("1,000 partitions, 100,000 keys, records/s", "Cluster"+manyKeyed, rate).against("6 partitions", "Cluster"+fewKeyed, rate),
			newRow("a new replica of "+replicaMiB+" MiB, MiB/s", newReplica, "MiB/s"),
			newRow("p99 of appends while the replica is built, ms", newReplica, "during-p99-ms").against("before", newReplica, "before-p99-ms"),
		}},
		{name: "backup", rows: []row{
			newRow("a backup of "+replicaMiB+" MiB to the nodes' disk, MiB/s", backup, "MiB/s").against("plain file", backup, "disk-MiB/s"),
			newRow("p99 of appends during the backup, ms", backup, "during-p99-ms").
				against("before", backup, "before-p99-ms").against("writing the plain file", backup, "file-p99-ms"),
		}},
	}
}
