package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// awaitFactor waits until every shard has exactly factor replicas, all voters.
func awaitFactor(t testing.TB, ctx context.Context, l *leat.Log, factor int) {
	t.Helper()
	var info leat.ClusterInfo
	require.Eventually(t, func() bool {
		var err error
		info, err = l.ClusterInfo(ctx)
		require.NoError(t, err)
		return !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool {
			return s.Moving || len(s.Replicas) != factor || slices.ContainsFunc(s.Replicas, func(r leat.ReplicaInfo) bool { return r.State != "voter" })
		})
	}, time.Minute, 20*time.Millisecond, "%+v", &info)
}

// A single-node cluster gets two more nodes, and grows to three replicas by itself. The first node
// can then die without data loss.
func TestClusterGrowsFromSingleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 1, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		one := c.Node(1)
		_, err := one.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		const n = 60
		produce := func(l *leat.Log, from int) {
			t.Helper()
			p, err := l.NewProducer()
			require.NoError(t, err)
			for i := from; i < from+n; i++ {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)})
				require.NoError(t, err)
			}
			require.NoError(t, p.Close())
		}
		seen := make(map[string]bool)
		consume := func(l *leat.Log) {
			t.Helper()
			g, err := l.JoinGroup(ctx, "g", []string{"t"})
			require.NoError(t, err)
			for had := 0; had < n; {
				records, err := g.Poll(ctx, n-had)
				require.NoError(t, err)
				for _, r := range records {
					require.False(t, seen[string(r.Value)], "%s comes again", r.Value)
					seen[string(r.Value)] = true
				}
				g.Mark(records...)
				had += len(records)
			}
			require.NoError(t, g.Close())
		}
		produce(one, 0)
		consume(one)

		require.ErrorIs(t, one.SetDefaultReplicationFactor(ctx, 3), leat.ErrTooFewNodes)
		c.AddNode()
		c.AddNode()
		_, err = c.Node(2).CreateTopic(ctx, "new", leat.TopicConfig{})
		require.NoError(t, err)
		awaitFactor(t, ctx, c.Node(2), 3)
		require.Eventually(t, func() bool {
			info, err := c.Node(3).ClusterInfo(ctx)
			return err == nil && info.ReplicationFactor == 3
		}, time.Minute, 20*time.Millisecond)

		c.Kill(1)
		produce(c.Node(2), n)
		consume(c.Node(3))
		require.Len(t, seen, 2*n)
		consumer, err := c.Node(2).NewConsumer(leat.Assign("t"))
		require.NoError(t, err)
		defer consumer.Close()
		all := 0
		for _, err := range consumer.RecordsToEnd(ctx) {
			require.NoError(t, err)
			all++
		}
		require.Equal(t, 2*n, all)

		var bad *leat.ConfigError
		require.ErrorAs(t, c.Node(2).SetDefaultReplicationFactor(ctx, 0), &bad)
		require.ErrorIs(t, leattest.New(t, leattest.WithoutLeakCheck()).SetDefaultReplicationFactor(ctx, 1), leat.ErrNoCluster)
	})
}

func TestChosenFactorStaysWhenNodesJoin(t *testing.T) {
	t.Parallel()
	for name, choose := range map[string]func(*leat.Config){
		"cluster":        func(cfg *leat.Config) { cfg.Cluster = &replication.Config{ReplicationFactor: 1} },
		"topic defaults": func(cfg *leat.Config) { cfg.TopicDefaults.ReplicationFactor = 1 },
		"call":           func(*leat.Config) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := replicationtest.NewCluster(t, 1, leattest.WithoutLeakCheck(), leattest.WithConfig(choose))
				_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				if name == "call" {
					require.NoError(t, c.Node(1).SetDefaultReplicationFactor(t.Context(), 1))
				}
				c.AddNode()
				c.AddNode()
				time.Sleep(10 * time.Second)
				info, err := c.Node(3).ClusterInfo(t.Context())
				require.NoError(t, err)
				require.Equal(t, 1, info.ReplicationFactor)
				for _, s := range info.Shards[1:] { // the first has the metadata
					require.Len(t, s.Replicas, 1)
				}
			})
		})
	}
}

func TestClusterOfTwoSeedsWarnsOfItsFactor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		warning := &logWaiter{message: "default replication factor is low for the cluster size", logged: make(chan struct{})}
		replicationtest.NewCluster(t, 2, leattest.WithoutLeakCheck(), leattest.WithConfig(warning.listen)).AddNode()
		require.Eventually(t, warning.wasLogged, 2*time.Minute, time.Second)
	})
}

// logWaiter is a slog.Handler that waits for one message.
type logWaiter struct {
	message string
	once    sync.Once
	logged  chan struct{}
}

func (h *logWaiter) Enabled(context.Context, slog.Level) bool { return true }
func (h *logWaiter) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h *logWaiter) WithGroup(string) slog.Handler            { return h }

// Handle implements slog.Handler.
func (h *logWaiter) Handle(_ context.Context, r slog.Record) error {
	if r.Message == h.message {
		h.once.Do(func() { close(h.logged) })
	}
	return nil
}

// listen installs h as a node's log handler.
func (h *logWaiter) listen(cfg *leat.Config) { cfg.Logger = slog.New(h) }

// wasLogged reports whether the message has been logged.
func (h *logWaiter) wasLogged() bool {
	select {
	case <-h.logged:
		return true
	default:
		return false
	}
}

// In a new cluster, Open can return before the other seeds have registered.
func TestCreateTopicWaitsForSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 3, simcluster.Options{Config: leat.Config{Logger: slog.New(slog.DiscardHandler)}})
		c.Network().SlowAll(faultnet.Conditions{Latency: 20 * time.Millisecond})
		var nodes errgroup.Group
		for id := 1; id <= 3; id++ {
			nodes.Go(func() error {
				if err := c.TryStart(id); err != nil {
					return err
				}
				_, err := c.Node(id).CreateTopic(t.Context(), fmt.Sprint("of", id), leat.TopicConfig{})
				return err
			})
		}
		require.NoError(t, nodes.Wait())
	})
}
