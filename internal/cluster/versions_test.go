package cluster_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/raftmeta"
)

// register registers node 9, which is down, with its highest metadata version.
func register(t *testing.T, n *cluster.Node, highest raftmeta.MetadataVersion) error {
	_, _, err := n.Core.ChangeMetadata(t.Context(), func(img *raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.RegisterBroker{ClusterID: img.ClusterID(), Node: 9, RaftAddr: "node9:7001", ClientAddr: "node9:9092",
			Incarnation: raftmeta.Incarnation{1}, Software: "old", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: highest}, nil
	})
	return err
}

func TestFeaturesWaitForANodeOfAnOldRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t, lowestVersion), t.Context()
		l, n := s.Node(1), s.at(1)
		create := func(name string, cfg leat.TopicConfig) error {
			_, err := l.CreateTopic(ctx, name, cfg)
			return err
		}
		var worker *leat.Worker
		for _, feature := range []struct {
			version raftmeta.MetadataVersion
			use     func() error
		}{
			{core.QueuesVersion, func() (err error) {
				worker, err = l.NewWorker(ctx, "q", []string{"mails"})
				return err
			}},
			{core.RowExpiryVersion, func() error {
				return create("expiring", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, RowTTL: time.Hour})
			}},
			{core.JobControlVersion, func() error { return l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.Paused = true }) }},
			{core.StreamsVersion, func() error {
				_, err := leat.OpenStreams(ctx, l, "events", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
				return err
			}},
		} {
			require.NoError(t, register(t, n, feature.version-1))
			require.ErrorIs(t, l.FinalizeUpgrade(ctx), errors.ErrUnsupported)
			err := feature.use()
			for _, sentinel := range []error{errors.ErrUnsupported, leat.ErrNoQueues, leat.ErrNoTransactions} {
				require.ErrorIs(t, err, sentinel, "version %d", feature.version)
			}
			require.ErrorContains(t, err, "node 9 runs old")
			require.NotErrorIs(t, err, leat.ErrOutcomeUnknown)
			require.NoError(t, increment(ctx, l, "k", "mails"), "a feature that is in use keeps working")

			require.NoError(t, register(t, n, feature.version))
			require.NoError(t, feature.use())
			require.ErrorIs(t, register(t, n, feature.version-1), raftmeta.UnsupportedVersion)
		}
		require.NoError(t, l.FinalizeUpgrade(ctx))
		require.NoError(t, worker.Close())
	})
}

func TestControllerRaisesTheVersionOnceNoNodeIsOld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3, func(cfg *core.Config) { cfg.LowestVersion = true })
		require.NoError(t, register(t, c.Nodes[0], raftmeta.MetadataV10))
		for i := range c.Nodes {
			c.Stop(i)
			c.Configs[i].LowestVersion = false
			require.NoError(t, c.Start(i))
		}
		time.Sleep(10 * time.Second)
		n := c.Nodes[0]
		require.False(t, n.Core.HasVersion(raftmeta.MetadataVersionBaseline))

		require.NoError(t, register(t, n, raftmeta.MetadataVersionBaseline))
		time.Sleep(time.Second)
		require.True(t, n.Core.HasVersion(raftmeta.MetadataVersionBaseline))
	})
}

func TestExportWithoutQueuesNeedsNoPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenOldNode(t)
		req := sharetype.ExportRequest{Pin: []sharetype.ExportTopic{{ID: [16]byte{1}, Partitions: []int32{0}}}}
		resp, err := n.ExportShares(t.Context(), req)
		require.NoError(t, err)
		require.Zero(t, resp)

		require.NoError(t, n.EnableQueues(t.Context()))
		_, err = n.ExportShares(t.Context(), req)
		require.ErrorIs(t, err, engine.ErrTopicDeleted)
	})
}
