package leatprom_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// newLog returns a Log with topic a (two partitions, three records) and topic b (three partitions,
// empty).
func newLog(t *testing.T) *leat.Log {
	t.Helper()
	l := openLog(t, nil)
	fillLog(t, l)
	return l
}

// volumeBytes is the size of a cluster node's disk. A standalone Log is in memory.
const volumeBytes = 4 << 30

func openLog(t *testing.T, c *replication.Config) *leat.Log {
	t.Helper()
	if c != nil {
		testenv.NeedsCluster(t)
	}
	cfg := leat.Config{InMemory: true, RetentionCheckInterval: -1, CompactionInterval: -1, Cluster: c}
	if c != nil {
		c.Seeds = map[uint64]string{c.NodeID: c.RaftAddr}
		disk := faultdisk.New(1)
		disk.SetCapacity(volumeBytes)
		seam.Of(&cfg).FS = disk.FS()
	}
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func fillLog(t *testing.T, l *leat.Log) {
	t.Helper()
	a, err := l.CreateTopic(t.Context(), "a", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	_, err = l.CreateTopic(t.Context(), "b", leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	r := leat.Record{Topic: "a", Partition: 1, Value: []byte("value")}
	for range 3 { // one batch each
		_, err = p.ProduceSync(t.Context(), r)
		require.NoError(t, err)
	}
	part, err := a.Partition(1)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 2))
}

// newKafkaLog is newLog plus a group with a committed offset and a listener that has served a
// request.
func newKafkaLog(t *testing.T) *leat.Log {
	t.Helper()
	l := newLog(t)
	joinGroup(t, l, "billing")
	askKafka(t, l)
	return l
}

// newClusterLog is newKafkaLog as a single-node cluster.
func newClusterLog(t *testing.T) *leat.Log {
	t.Helper()
	l := openLog(t, &replication.Config{NodeID: 1, RaftAddr: addrtest.Free(t), ClientAddr: addrtest.Free(t)})
	fillLog(t, l)
	joinGroup(t, l, "billing")
	askKafka(t, l)
	return l
}

// joinGroup joins a group and commits the end offset of partition 1 of topic a.
func joinGroup(t *testing.T, l *leat.Log, name string) {
	t.Helper()
	g, err := l.JoinGroup(t.Context(), name, []string{"a"})
	require.NoError(t, err)
	records, err := g.Poll(t.Context(), 1)
	require.NoError(t, err)
	require.Len(t, records, 1)
	g.Mark(records...)
	require.NoError(t, g.Commit(t.Context()))
	require.NoError(t, g.Close())
}

// askKafka connects a client, sends a request that gets an error response, and disconnects.
func askKafka(t *testing.T, l *leat.Log) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- l.ServeKafka(context.Background(), ln) }()
	t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, leat.ErrClosed) {
			t.Error(err)
		}
	})
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	c, err := net.Dial("tcp", ln.Addr().String())
	require.NoError(t, err)
	_, err = c.Write([]byte{0, 0, 0, 10, 0, 18, 0, 99, 0, 0, 0, 1, 0xff, 0xff}) // ApiVersions 99
	require.NoError(t, err)
	_, err = io.ReadFull(c, make([]byte, 4))
	require.NoError(t, err)
	require.NoError(t, c.Close())
	require.Eventually(t, func() bool {
		k := l.Metrics().Kafka
		return k.Connections == 0 && len(k.APIs) == 1
	}, 10*time.Second, time.Millisecond)
}

func TestKafkaMetrics(t *testing.T) {
	l := newKafkaLog(t)
	joinGroup(t, l, "accounting")
	joinGroup(t, l, "shipping")
	c := leatprom.NewCollector(l, leatprom.WithGroupLag(2, nil))
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	require.NoError(t, testutil.GatherAndCompare(registry, strings.NewReader(`
# HELP leat_group_lag_records Consumer lag of a group on a topic, in records.
# TYPE leat_group_lag_records gauge
leat_group_lag_records{group="accounting",topic="a"} 0
leat_group_lag_records{group="billing",topic="a"} 0
# HELP leat_groups_omitted Groups whose lag is not exported because of the collector's limit.
# TYPE leat_groups_omitted gauge
leat_groups_omitted 1
# HELP leat_kafka_accepted_connections_total Kafka client connections accepted.
# TYPE leat_kafka_accepted_connections_total counter
leat_kafka_accepted_connections_total 1
# HELP leat_kafka_connections Open Kafka client connections.
# TYPE leat_kafka_connections gauge
leat_kafka_connections 0
# HELP leat_kafka_received_bytes_total Bytes received from Kafka clients.
# TYPE leat_kafka_received_bytes_total counter
leat_kafka_received_bytes_total 14
# HELP leat_kafka_request_errors_total Kafka requests whose response contained an error code.
# TYPE leat_kafka_request_errors_total counter
leat_kafka_request_errors_total{api="ApiVersions"} 1
# HELP leat_kafka_requests_total Kafka requests that received a response.
# TYPE leat_kafka_requests_total counter
leat_kafka_requests_total{api="ApiVersions"} 1
`), "leat_group_lag_records", "leat_groups_omitted", "leat_kafka_accepted_connections_total", "leat_kafka_connections",
		"leat_kafka_received_bytes_total", "leat_kafka_request_errors_total", "leat_kafka_requests_total"))

	// Produce more records, so that the group lags.
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for range 5 {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "a", Partition: 1, Value: []byte("v")})
		require.NoError(t, err)
	}
	c = leatprom.NewCollector(l, leatprom.WithGroupLag(10, func(g string) bool { return g == "billing" }))
	registry = prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	require.NoError(t, testutil.GatherAndCompare(registry, strings.NewReader(`
# HELP leat_group_lag_records Consumer lag of a group on a topic, in records.
# TYPE leat_group_lag_records gauge
leat_group_lag_records{group="billing",topic="a"} 5
# HELP leat_groups_omitted Groups whose lag is not exported because of the collector's limit.
# TYPE leat_groups_omitted gauge
leat_groups_omitted 0
`), "leat_group_lag_records", "leat_groups_omitted"))
}

func TestCollect(t *testing.T) {
	l := newLog(t)
	c := leatprom.NewCollector(l)
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	require.NoError(t, testutil.GatherAndCompare(registry, strings.NewReader(`
# HELP leat_collect_errors_total Topics, groups and aggregates that could not be described during a scrape.
# TYPE leat_collect_errors_total counter
leat_collect_errors_total 0
# HELP leat_partition_high_watermark_offset High watermark: the offset after the last readable record.
# TYPE leat_partition_high_watermark_offset gauge
leat_partition_high_watermark_offset{partition="0",topic="a"} 0
leat_partition_high_watermark_offset{partition="1",topic="a"} 3
leat_partition_high_watermark_offset{partition="0",topic="b"} 0
leat_partition_high_watermark_offset{partition="1",topic="b"} 0
leat_partition_high_watermark_offset{partition="2",topic="b"} 0
# HELP leat_partition_log_start_offset Log start offset: the first readable offset.
# TYPE leat_partition_log_start_offset gauge
leat_partition_log_start_offset{partition="0",topic="a"} 0
leat_partition_log_start_offset{partition="1",topic="a"} 2
leat_partition_log_start_offset{partition="0",topic="b"} 0
leat_partition_log_start_offset{partition="1",topic="b"} 0
leat_partition_log_start_offset{partition="2",topic="b"} 0
# HELP leat_partition_records Records stored.
# TYPE leat_partition_records gauge
leat_partition_records{partition="0",topic="a"} 0
leat_partition_records{partition="1",topic="a"} 1
leat_partition_records{partition="0",topic="b"} 0
leat_partition_records{partition="1",topic="b"} 0
leat_partition_records{partition="2",topic="b"} 0
# HELP leat_partitions Partitions across all topics.
# TYPE leat_partitions gauge
leat_partitions 5
# HELP leat_partitions_omitted Partitions whose metrics are not exported because of the collector's limit.
# TYPE leat_partitions_omitted gauge
leat_partitions_omitted 0
# HELP leat_produced_batches_total Record batches stored.
# TYPE leat_produced_batches_total counter
leat_produced_batches_total 3
# HELP leat_produced_records_total Records stored.
# TYPE leat_produced_records_total counter
leat_produced_records_total 3
# HELP leat_producers Open producers.
# TYPE leat_producers gauge
leat_producers 1
# HELP leat_storage_failed 1 once the disk has failed and writes are rejected, else 0.
# TYPE leat_storage_failed gauge
leat_storage_failed 0
`), "leat_collect_errors_total", "leat_partition_high_watermark_offset", "leat_partition_log_start_offset", "leat_partition_records",
		"leat_partitions", "leat_partitions_omitted", "leat_produced_batches_total", "leat_produced_records_total",
		"leat_producers", "leat_storage_failed"))

	families, err := registry.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if f.GetName() == "leat_produce_latency_seconds" {
			require.Equal(t, uint64(3), f.GetMetric()[0].GetHistogram().GetSampleCount())
		}
	}
	require.NoError(t, l.Close())
	_, err = registry.Gather()
	require.NoError(t, err)
}

// fillQueue creates a queue on a new topic, in which one job succeeds after a failure, one is a dead
// letter, one is delayed and one is ready.
func fillQueue(t *testing.T, l *leat.Log, group string) {
	t.Helper()
	ctx := t.Context()
	_, err := l.CreateTopic(ctx, "jobs", leat.TopicConfig{Retention: time.Hour})
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	r := leat.Record{Topic: "jobs", Timestamp: time.UnixMilli(1500)}
	_, err = p.ProduceSync(ctx, r, r, r, r)
	require.NoError(t, err)
	w, err := l.NewWorker(ctx, group, []string{"jobs"})
	require.NoError(t, err)
	for _, outcome := range []error{leat.RetryAfter(0, nil), nil, leat.Reject(nil), leat.Snooze(time.Hour)} {
		jobs, err := w.Take(ctx, 1)
		require.NoError(t, err)
		require.NoError(t, w.Finish(ctx, outcome, jobs...))
	}
	require.NoError(t, w.Close())
	require.Eventually(t, func() bool {
		q, err := l.DescribeQueue(ctx, group)
		return err == nil && q.Dead == 0
	}, time.Minute, time.Millisecond)
}

// samples returns the lines of the text format for the metrics with a prefix.
func samples(t *testing.T, c prometheus.Collector, prefix string) (lines []string) {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	w := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, w.Code, w.Body.String())
	for line := range strings.Lines(w.Body.String()) {
		if strings.HasPrefix(line, prefix) {
			lines = append(lines, strings.TrimSpace(line[len(prefix):]))
		}
	}
	return lines
}

func TestQueueMetrics(t *testing.T) {
	l := openLog(t, nil)
	fillQueue(t, l, "q")
	topic, err := l.Topic(t.Context(), "jobs")
	require.NoError(t, err)
	_, err = topic.ApplyRetention(t.Context())
	require.NoError(t, err)
	c := leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil))
	require.Equal(t, []string{`acknowledged_total 1`, `dead_letters{group="q"} 1`, `dead_total 1`, `dropped_total 0`, `failed_attempts_total 1`, `failed_moves_total 0`,
		`jobs{group="q",state="blocked"} 0`, `jobs{group="q",state="dead"} 0`, `jobs{group="q",state="delayed"} 1`,
		`jobs{group="q",state="in_flight"} 0`, `jobs{group="q",state="ready"} 1`, `lost_attempts_total 0`,
		`oldest_timestamp_seconds{group="q"} 1.5`, `overdue_calls 0`, `paused{group="q"} 0`, `removed_total 0`, `retention_waits_total 1`,
		`retrying_jobs{group="q"} 0`, `timeouts_total 0`, `workers{group="q"} 0`}, samples(t, c, "leat_queue_"))

	_, err = l.Redrive(t.Context(), "q")
	require.NoError(t, err)
	require.Subset(t, samples(t, c, "leat_queue_"), []string{`acknowledged_total 1`, `dead_letters{group="q"} 0`, `jobs{group="q",state="ready"} 2`})
	require.Empty(t, samples(t, c, "leat_group_lag_records"))
	require.Equal(t, []string{"0"}, samples(t, c, "leat_collect_errors_total"))
}

func TestGroupMetricsOmitUnknownValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) { cfg.Groups.OffsetsPartitions = 1 }))
		ctx, l := t.Context(), c.Node(1)
		_, err := l.CreateTopic(ctx, "single", leat.TopicConfig{ReplicationFactor: 1})
		require.NoError(t, err)
		victim := c.Leader("single", 0)
		l = c.Node(victim%3 + 1)
		w, err := l.NewWorker(ctx, "down", []string{"single"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		_, err = l.CreateTopic(ctx, "replicated", leat.TopicConfig{})
		require.NoError(t, err)
		w, err = l.NewWorker(ctx, "up", []string{"replicated"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		for _, group := range []string{"a", "b", "c"} {
			require.NoError(t, l.SetGroupOffsets(ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "single"}: {}, {Topic: "replicated"}: {}}))
		}
		c.Stop(victim)
		require.Eventually(t, func() bool {
			_, err := l.Groups(ctx)
			return err == nil
		}, time.Minute, 100*time.Millisecond)

		start := time.Now()
		got := samples(t, leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil)), "leat_queue_")
		require.Less(t, time.Since(start), 3*time.Second)
		require.Subset(t, got, []string{`dead_letters{group="down"} 0`, `jobs{group="up",state="ready"} 0`})
		require.NotContains(t, strings.Join(got, "\n"), `jobs{group="down"`)
		require.Equal(t, []string{`{group="a",topic="replicated"} 0`, `{group="b",topic="replicated"} 0`, `{group="c",topic="replicated"} 0`},
			samples(t, leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil)), "leat_group_lag_records"))
	})
}

func TestGroupLabelsHaveNoControlCharacters(t *testing.T) {
	l := newLog(t)
	for _, name := range []string{"a\x1b\r\n\u202e", `"a\x1b\r\n\u202e"`, `é \ "`} {
		require.NoError(t, l.SetGroupOffsets(t.Context(), name, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "a"}: {}}))
	}
	require.ElementsMatch(t, []string{
		`{group="\"a\\x1b\\r\\n\\u202e\"",topic="a"} 1`,
		`{group="\"\\\"a\\\\x1b\\\\r\\\\n\\\\u202e\\\"\"",topic="a"} 1`,
		`{group="é \\ \"",topic="a"} 1`,
	}, samples(t, leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil)), "leat_group_lag_records"))
}

// TestClusterMetrics checks the cluster metrics of a single-node cluster and of a standalone Log.
func TestClusterMetrics(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(leatprom.NewCollector(newClusterLog(t))))
	require.NoError(t, testutil.GatherAndCompare(registry, strings.NewReader(`
# HELP leat_cluster_controller 1 on the controller (the metadata leader), else 0.
# TYPE leat_cluster_controller gauge
leat_cluster_controller 1
# HELP leat_cluster_nodes Nodes in the cluster.
# TYPE leat_cluster_nodes gauge
leat_cluster_nodes 1
# HELP leat_cluster_offline_partitions Partitions in the cluster with no quorum, a fenced leader, or no leader known to this node.
# TYPE leat_cluster_offline_partitions gauge
leat_cluster_offline_partitions 0
# HELP leat_cluster_partition_leaders Partitions led by this node.
# TYPE leat_cluster_partition_leaders gauge
leat_cluster_partition_leaders 55
# HELP leat_cluster_proposal_errors_total Raft proposals that were rejected because too many were pending (busy), were dropped by Raft (dropped), or timed out (timeout).
# TYPE leat_cluster_proposal_errors_total counter
leat_cluster_proposal_errors_total{error="busy"} 0
leat_cluster_proposal_errors_total{error="dropped"} 0
leat_cluster_proposal_errors_total{error="timeout"} 0
`), "leat_cluster_controller", "leat_cluster_nodes", "leat_cluster_offline_partitions", "leat_cluster_partition_leaders", "leat_cluster_proposal_errors_total"))

	registry = prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(leatprom.NewCollector(newLog(t))))
	families, err := registry.Gather()
	require.NoError(t, err)
	for _, f := range families {
		require.False(t, strings.HasPrefix(f.GetName(), "leat_cluster_"), f.GetName())
	}
}

// A scrape does not query other nodes for partitions, because it would block on leaderless
// partitions.
func TestClusterPartitionMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 2)
		_, err := c.Node(1).CreateTopic(t.Context(), "a", leat.TopicConfig{Partitions: 4, ReplicationFactor: 1})
		require.NoError(t, err)
		onlyA := leatprom.WithTopics(func(topic string) bool { return topic == "a" })
		require.Eventually(t, func() bool {
			shown := 0
			for node := range 2 {
				shown += testutil.CollectAndCount(leatprom.NewCollector(c.Node(node+1), onlyA), "leat_partition_size_bytes")
			}
			return shown == 4 // 0 until the replicas exist; 8 if both nodes exported every partition
		}, 10*time.Second, 10*time.Millisecond)
	})
}

func TestVolumeAndBuildMetrics(t *testing.T) {
	c := leatprom.NewCollector(newLog(t))
	require.Empty(t, samples(t, c, "leat_disk_free_bytes"), "unknown in memory")
	require.Regexp(t, `version=".+"} 1$`, strings.Join(samples(t, c, "leat_build_info"), ""))

	disk := faultdisk.New(1)
	disk.SetCapacity(volumeBytes)
	cfg := leat.Config{}
	seam.Of(&cfg).FS = disk.FS()
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	m := l.Metrics().Storage
	require.EqualValues(t, int64(volumeBytes), m.CapacityBytes)
	require.Less(t, m.FreeBytes, m.CapacityBytes)
	require.Greater(t, m.FreeBytes, m.CapacityBytes/2)
	require.Len(t, samples(t, leatprom.NewCollector(l), "leat_disk_free_bytes"), 1)
}

func TestLint(t *testing.T) {
	problems, err := testutil.CollectAndLint(leatprom.NewCollector(newClusterLog(t)))
	require.NoError(t, err)
	require.Empty(t, problems)
}

func TestPartitionLimit(t *testing.T) {
	l := newLog(t)
	notA := leatprom.WithTopics(func(topic string) bool { return topic != "a" })
	for _, tt := range []struct {
		name           string
		opts           []leatprom.Option
		shown, omitted int
	}{
		{"default", nil, 5, 0},
		{"nil option", []leatprom.Option{nil}, 5, 0},
		{"all", []leatprom.Option{leatprom.WithPartitionLimit(-1)}, 5, 0},
		{"none", []leatprom.Option{leatprom.WithPartitionLimit(0)}, 0, 5},
		{"one topic fits", []leatprom.Option{leatprom.WithPartitionLimit(4)}, 2, 3},
		{"the later fits", []leatprom.Option{leatprom.WithPartitionLimit(1)}, 0, 5},
		{"filter", []leatprom.Option{notA}, 3, 0},
		{"filter and limit", []leatprom.Option{notA, leatprom.WithPartitionLimit(0)}, 0, 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := leatprom.NewCollector(l, tt.opts...)
			require.Equal(t, tt.shown, testutil.CollectAndCount(c, "leat_partition_records"))
			registry := prometheus.NewRegistry()
			require.NoError(t, registry.Register(c))
			families, err := registry.Gather()
			require.NoError(t, err)
			found := false
			for _, f := range families {
				if f.GetName() == "leat_partitions_omitted" {
					found = true
					require.InDelta(t, tt.omitted, f.GetMetric()[0].GetGauge().GetValue(), 0)
				}
			}
			require.True(t, found)
		})
	}
}

func TestAggregateMetrics(t *testing.T) {
	l := openLog(t, nil)
	fixture.OpenAggregates(t, l)
	require.Subset(t, samples(t, leatprom.NewCollector(l), "leat_aggregate_"), []string{
		`build_ratio{aggregate="usage",version="1"} 1`, `build_ratio{aggregate="usage",version="2"} 0.25`,
		`failed{aggregate="usage",version="1"} 0`, `failed{aggregate="usage",version="2"} 1`,
		`lag_offsets{aggregate="usage",version="2"} 3`, `processes{aggregate="usage",version="1"} 1`,
	})
}
