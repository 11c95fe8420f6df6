package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/replication"
)

// startNodes starts the scrape targets, keeps them under load until the test ends, and returns
// their addresses by job.
func startNodes(t *testing.T) map[string][]string {
	t.Helper()
	return map[string][]string{
		"serve":   {startServe(t)},
		"program": {startProgram(t)},
		"cluster": startCluster(t),
		"mirrors": {startMirrors(t)},
	}
}

// runRepeatedly calls fn until the test ends, pausing between calls so that the nodes have time to
// serve scrapes. An error from fn fails the test.
func runRepeatedly(t *testing.T, fn func(ctx context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			if err := fn(ctx); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
}

// startServe starts `leat serve --metrics` with active Kafka clients.
func startServe(t *testing.T) (metrics string) {
	t.Helper()
	dir := t.TempDir()
	program := filepath.Join(dir, "leat")
	out, err := exec.Command("go", "build", "-o", program, "../../cmd/leat").CombinedOutput()
	require.NoError(t, err, "%s", out)
	cmd := exec.Command(program, "serve", "--json", "--dir", filepath.Join(dir, "data"), "--listen", "127.0.0.1:0",
		"--metrics", "127.0.0.1:0", "--default-partitions", "3", "--log-level", "warn")
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	startProcess(t, cmd)
	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err)
	var ready struct{ Listen, Metrics string }
	require.NoError(t, json.Unmarshal([]byte(line), &ready), line)

	newClient := func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append(opts, kgo.SeedBrokers(ready.Listen), kgo.AllowAutoTopicCreation())...)
	}
	runRepeatedly(t, func(ctx context.Context) error { // connection churn and a rejected request
		c, err := newClient()
		if err != nil {
			return err
		}
		defer c.Close()
		for range 100 {
			if err := c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: make([]byte, 1000)}).FirstErr(); err != nil {
				return err
			}
		}
		if err := c.ProduceSync(ctx, &kgo.Record{Topic: "not a name", Value: []byte("v")}).FirstErr(); !errors.Is(err, kerr.InvalidTopicException) && ctx.Err() == nil {
			return fmt.Errorf("produce to an invalid topic name: %w", err)
		}
		return nil
	})
	group, err := newClient(kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("billing"), kgo.AutoCommitInterval(time.Second))
	require.NoError(t, err)
	t.Cleanup(group.Close)
	runRepeatedly(t, func(ctx context.Context) error { return ignoreRetried(group.PollFetches(ctx).Err()) })
	u, err := url.Parse(ready.Metrics)
	require.NoError(t, err)
	return u.Host
}

// ignoreRetried drops errors that the client retries by itself, as when a consumer starts before
// the first producer.
func ignoreRetried(err error) error {
	if kerr.IsRetriable(err) {
		return nil
	}
	return err
}

// startProgram opens an embedded Log and exercises producers, consumers, a group, retention and
// compaction.
func startProgram(t *testing.T) (metrics string) {
	t.Helper()
	// Small memory limits force flushes and disk reads.
	log, err := leat.Open(t.Context(), leat.Config{Dir: t.TempDir(), AutoCreateTopics: true, MemTableBytes: 1 << 20, TailCacheBytes: 1 << 18,
		Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir())}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	metrics = serveMetrics(t, log)

	p, err := log.NewProducer()
	require.NoError(t, err)
	topic, err := log.CreateTopic(t.Context(), "state", leat.TopicConfig{CleanupPolicy: leat.Compact})
	require.NoError(t, err)
	logs, err := log.CreateTopic(t.Context(), "logs", leat.TopicConfig{RetentionBytes: 1 << 20})
	require.NoError(t, err)
	produce := func(ctx context.Context) error {
		var records []leat.Record
		for n := range 200 {
			for _, t := range []string{"state", "logs"} {
				records = append(records, leat.Record{Topic: t, Key: fmt.Append(nil, n), Value: make([]byte, 1000)})
			}
		}
		_, err := p.ProduceSync(ctx, records...)
		return err
	}
	require.NoError(t, produce(t.Context()))
	runRepeatedly(t, produce)
	runRepeatedly(t, func(ctx context.Context) error {
		_, err := topic.Compact(ctx)
		return err
	})
	runRepeatedly(t, func(ctx context.Context) error {
		_, err := logs.ApplyRetention(ctx)
		return err
	})
	g, err := log.JoinGroup(t.Context(), "audit", []string{"logs", "state"}, leat.WithAutoCommit(time.Second))
	require.NoError(t, err)
	runRepeatedly(t, func(ctx context.Context) error {
		records, err := g.Poll(ctx, 1000)
		g.Mark(records...)
		return err
	})
	w, err := log.NewWorker(t.Context(), "indexer", []string{"state"})
	require.NoError(t, err)
	runRepeatedly(t, func(ctx context.Context) error { // slower than the producer
		jobs, err := w.Take(ctx, 10)
		if err != nil {
			return err
		}
		return w.Finish(ctx, nil, jobs...)
	})
	runRepeatedly(t, func(ctx context.Context) error { // repeatedly reads the topic from disk
		c, err := log.NewConsumer(leat.Assign("state"), leat.StartAt(leat.Earliest))
		if err != nil {
			return err
		}
		defer c.Close()
		for range 100 {
			if _, err := c.Poll(ctx, 1000); err != nil {
				return err
			}
		}
		return nil
	})
	return metrics
}

// serveMetrics exports a Log's metrics as leat serve does.
func serveMetrics(t *testing.T, log *leat.Log) (addr string) {
	t.Helper()
	registry := client.NewRegistry()
	registry.MustRegister(leatprom.NewCollector(log, leatprom.WithGroupLag(100, nil)), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.HTTPErrorOnError}))
	t.Cleanup(server.Close)
	u, err := url.Parse(server.URL)
	require.NoError(t, err)
	return u.Host
}

// startCluster opens a three-node cluster, with a producer on one node and a group member on
// another.
func startCluster(t *testing.T) (metrics []string) {
	t.Helper()
	seeds := make(map[uint64]string)
	for n := uint64(1); n <= 3; n++ {
		seeds[n] = addrtest.Free(t)
	}
	logs := make([]*leat.Log, len(seeds))
	opening, ctx := errgroup.WithContext(t.Context())
	for n, addr := range seeds {
		cfg := leat.Config{Dir: t.TempDir(), AutoCreateTopics: true, Cluster: &replication.Config{NodeID: n, RaftAddr: addr, ClientAddr: addrtest.Free(t), Seeds: seeds}}
		opening.Go(func() (err error) {
			logs[n-1], err = leat.Open(ctx, cfg)
			return err
		})
	}
	t.Cleanup(func() {
		var closing errgroup.Group
		for _, l := range logs {
			if l != nil {
				closing.Go(l.Close)
			}
		}
		require.NoError(t, closing.Wait())
	})
	require.NoError(t, opening.Wait())
	for _, l := range logs {
		metrics = append(metrics, serveMetrics(t, l))
	}
	info, err := logs[0].ClusterInfo(t.Context())
	require.NoError(t, err)
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(info.Nodes[0].ClientAddr))
	require.NoError(t, err)
	defer admin.Close()
	backup := fmt.Sprintf(`{"time":%q,"every_ms":3600000}`, time.Now().Format(time.RFC3339))
	_, err = admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "leat.backup.last", Value: &backup}})
	require.NoError(t, err)
	p, err := logs[0].NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "replicated", Value: make([]byte, 1000)})
	require.NoError(t, err)
	runRepeatedly(t, func(ctx context.Context) error {
		_, err := p.ProduceSync(ctx, leat.Record{Topic: "replicated", Value: make([]byte, 1000)})
		return err
	})
	g, err := logs[1].JoinGroup(t.Context(), "readers", []string{"replicated"}, leat.WithAutoCommit(time.Second))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, g.Close()) }) // while the coordinator is still running
	runRepeatedly(t, func(ctx context.Context) error {
		records, err := g.Poll(ctx, 1000)
		g.Mark(records...)
		return err
	})
	return metrics
}
