package cluster_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
)

// The shard is idle, so the hung replica does not lag.
func TestLowerFactorWaitsForAHungVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		leader := c.Leader("t", 0)
		hung, core := leader%3+1, c.at(leader).Core
		shard := core.Machine.Image().Topic("t").Partitions[0].Shard
		c.SlowDisk(hung, time.Hour)
		defer c.RepairDisk(hung)
		_, _, err = core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			return &raftmeta.MoveShard{Shard: shard, Version: img.Shard(shard).Version, Voters: []base.NodeID{core.Self, base.NodeID(hung)}}, nil
		})
		require.NoError(t, err)
		time.Sleep(10 * time.Second)
		p, err := c.Node(leader).NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t"})
		require.NoError(t, err)

		c.RepairDisk(hung)
		require.Eventually(t, func() bool { return len(core.Machine.Image().Shard(shard).Replicas) == 2 }, time.Minute, time.Second)
	})
}

// With a vote for the hung node, two of four voters would work.
func TestHungObserverDoesNotReplaceADeadVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithoutLeakCheck())
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		l, observer := c.Node(1), c.AddNode()
		time.Sleep(3 * time.Second)
		c.Stop(3)
		require.NoError(t, l.DrainNode(ctx, 3))
		time.Sleep(3 * time.Second)
		c.SlowDisk(observer, time.Hour)
		defer c.RepairDisk(observer)
		require.NoError(t, l.RemoveNode(ctx, 3))
		time.Sleep(5 * time.Second)
		require.NoError(t, c.at(1).Core.MetaShard().ReadIndex(ctx))

		c.RepairDisk(observer)
		require.Eventually(t, func() bool {
			meta := c.at(1).Core.Machine.Image().Shard(raftmeta.MetadataShard)
			return !meta.Moving() && len(meta.Voters()) == 3
		}, time.Minute, time.Second)
	})
}

func TestRemovalBesideASlowVoterWhileMetadataChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 1, leattest.WithoutLeakCheck()), t.Context()
		l := c.Node(1)
		c.AddNode()
		c.AddNode()
		time.Sleep(8 * time.Second) // they become voters
		require.NoError(t, l.DrainNode(ctx, 2))
		c.SlowDisk(3, 300*time.Millisecond)
		removed := make(chan error, 1)
		go func() { removed <- l.RemoveNode(ctx, 2) }()
		for i := 1; len(c.at(1).Core.Machine.Image().Shard(raftmeta.MetadataShard).Replicas) > 2; i++ {
			require.Less(t, i, 500, "the removal is stuck")
			_, _, err := c.at(1).Core.Propose(ctx, &raftmeta.RemoveBroker{Node: 99}) // rejected, but takes an index
			require.NoError(t, err)
			time.Sleep(20 * time.Millisecond)
		}
		require.NoError(t, <-removed)
	})
}

func TestBlockedRemovalAlertsAndLogsItsCauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, ctx := &blockedLog{}, t.Context()
		c := newCluster(t, 1, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) { cfg.Logger = slog.New(log) }))
		c.AddNode()
		c.AddNode()
		time.Sleep(8 * time.Second) // they become voters
		require.NoError(t, c.Node(1).DrainNode(ctx, 2))
		c.SlowDisk(3, time.Hour)
		defer c.RepairDisk(3)
		require.NoError(t, removeUnchecked(ctx, c.at(1), 2))
		alerts := func() bool {
			info, err := c.Node(1).ClusterInfo(ctx)
			require.NoError(t, err)
			return strings.Contains(strings.Join(info.Alerts, "\n"), "node 2 was removed")
		}
		require.True(t, alerts())
		time.Sleep(15 * time.Second)
		c.RepairDisk(3)
		require.Eventually(t, func() bool { return !alerts() }, time.Minute, time.Second)
		log.mu.Lock()
		defer log.mu.Unlock()
		require.Len(t, log.causes, 1)
		require.Contains(t, log.causes[0], "node 3: metadata is applied only up to")
	})
}

// blockedLog is a slog.Handler that collects the causes of blocked removals.
type blockedLog struct {
	mu     sync.Mutex
	causes []string
}

func (h *blockedLog) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (h *blockedLog) WithAttrs([]slog.Attr) slog.Handler           { return h }
func (h *blockedLog) WithGroup(string) slog.Handler                { return h }

// Handle implements slog.Handler.
func (h *blockedLog) Handle(_ context.Context, r slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for a := range r.Attrs {
		if a.Key == "err" && r.Message == "replica removal is blocked; too few of the remaining voters work" {
			h.causes = append(h.causes, a.Value.String())
		}
	}
	return nil
}
