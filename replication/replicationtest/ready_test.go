package replicationtest

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// probedCluster is three nodes, each with a Health.
type probedCluster struct {
	*Cluster
	t      *testing.T
	health [4]leat.Health // by node id
}

func newProbedCluster(t *testing.T, factor int) *probedCluster {
	c := &probedCluster{t: t}
	c.Cluster = NewCluster(t, 3, WithNodeConfig(func(id int, cfg *leat.Config) {
		cfg.Health = &c.health[id]
		cfg.Cluster = &replication.Config{ShardsPerFactor: 3, HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout}
	}))
	_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3, ReplicationFactor: factor})
	require.NoError(t, err)
	return c
}

func (c *probedCluster) probe(id int, path string) int {
	w := httptest.NewRecorder()
	c.health[id].ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code
}

// awaitReady returns how many probes have failed.
func (c *probedCluster) awaitReady(id int) (failed int) {
	for ; c.probe(id, "/readyz") != http.StatusOK; failed++ {
		require.Equal(c.t, http.StatusOK, c.probe(id, "/healthz"))
		require.Less(c.t, failed, 600, "node %d: %v", id, c.health[id].Ready(c.t.Context()))
		time.Sleep(100 * time.Millisecond)
	}
	return failed
}

// produce writes records of a size to every partition, and fails unless each is acknowledged within the time.
func (c *probedCluster) produce(id, records, size int, within time.Duration) {
	p, err := c.Node(id).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(c.t, err)
	for i := range 3 * records {
		value := make([]byte, size)
		_, _ = rand.Read(value) // incompressible
		ctx, cancel := context.WithTimeout(c.t.Context(), within)
		_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: int32(i % 3), Value: value})
		cancel()
		require.NoError(c.t, err)
	}
	require.NoError(c.t, p.Close())
}

// Each node misses 768 KiB, and returns over links that need 6 s or more for them. The next node stops as
// soon as the last one is ready, so every write then needs the replicas that have just returned.
func TestRollingRestartGatedOnReadinessKeepsQuorum(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(c *Cluster, id int){"stop": (*Cluster).Stop, "wipe": func(c *Cluster, id int) { c.Stop(id); c.Wipe(id) }} {
		t.Run(name, func(t *testing.T) {
			testenv.GateRuns(t, "stop")
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newProbedCluster(t, 3)
				for id := 1; id <= 3; id++ {
					c.awaitReady(id)
				}
				for id := 1; id <= 3; id++ {
					next := id%3 + 1
					stop(c.Cluster, id)
					require.Equal(t, http.StatusServiceUnavailable, c.probe(id, "/readyz"))
					c.produce(next, 1, 10, 4*time.Second)
					if id == 3 {
						break
					}
					c.Fast()
					c.produce(next, 32, 8<<10, time.Minute)
					end := c.storedRecords(next)
					c.Slow(id, next, Link{BytesPerSecond: 64 << 10})
					c.Slow(id, next%3+1, Link{BytesPerSecond: 64 << 10})
					c.Start(id)
					require.Positive(t, c.awaitReady(id), "node %d has not lagged, so the test shows nothing", id)
					require.GreaterOrEqual(t, c.storedRecords(id), end)
					info, err := c.Node(id).ClusterInfo(t.Context())
					require.NoError(t, err)
					for _, s := range info.Shards {
						require.Contains(t, s.Replicas, leat.ReplicaInfo{Node: uint64(id), State: "voter"}, "shard %d", s.ID)
					}
				}
			})
		})
	}
}

// storedRecords counts the records in a node's own replicas.
func (c *probedCluster) storedRecords(id int) (n int64) {
	topic, err := c.Node(id).Topic(c.t.Context(), "t")
	require.NoError(c.t, err)
	infos, err := topic.StoredPartitionInfos(c.t.Context())
	require.NoError(c.t, err)
	for _, p := range infos {
		n += p.Records
	}
	return n
}

// With two replicas, a node that is down takes partitions offline. That must not make the others unready.
func TestHealthWhileOtherNodesAreDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newProbedCluster(t, 2)
		c.Stop(3)
		c.Stop(2)
		c.Stop(1)
		require.ErrorIs(t, c.health[1].Live(), leat.ErrClosed)

		var opening sync.WaitGroup
		opening.Go(func() { c.Start(1) })
		time.Sleep(5 * time.Second)
		require.Nil(t, c.Node(1), "Open waits for a quorum")
		require.ErrorIs(t, c.health[1].Ready(t.Context()), leat.ErrNotReady)
		require.Equal(t, http.StatusOK, c.probe(1, "/leat/healthz"))
		require.Equal(t, http.StatusNotFound, c.probe(1, "/"))

		c.Start(2)
		opening.Wait()
		c.awaitReady(1)
		c.awaitReady(2)
		require.Positive(t, c.Node(1).Metrics().Cluster.OfflinePartitions)

		c.FailDisk(2)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := c.Node(1).CreateTopic(ctx, "u", leat.TopicConfig{ReplicationFactor: 1})
		require.Error(t, err)
		require.ErrorIs(t, c.health[2].Live(), leat.ErrStorageFailed)
		require.NoError(t, c.health[1].Live())
	})
}

func TestHealthReportsFailedOpen(t *testing.T) {
	var health leat.Health
	_, err := leat.Open(t.Context(), leat.Config{Health: &health})
	require.Error(t, err)
	require.Equal(t, err, health.Live())
	require.Equal(t, err, health.Ready(t.Context()))
}

// countingWriter counts the writes that contain a text.
type countingWriter struct {
	text string
	n    atomic.Int32
}

func (w *countingWriter) Write(b []byte) (int, error) {
	if strings.Contains(string(b), w.text) {
		w.n.Add(1)
	}
	return len(b), nil
}

func TestRestartDoesNotLogOldTopicsAsCreated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		created := &countingWriter{text: "topic created"}
		c := NewCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(created, nil)) }))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		c.Restart(1)
		require.EqualValues(t, 1, created.n.Load())
	})
}
