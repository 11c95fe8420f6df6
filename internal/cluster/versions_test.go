package cluster_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/raftmeta"
)

func TestQueuesWaitForOlderNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenOldNode(t)
		register := func(version raftmeta.MetadataVersion) error {
			_, _, err := n.Core.ChangeMetadata(t.Context(), func(img *raftmeta.Image) (raftmeta.Command, error) {
				return &raftmeta.RegisterBroker{ClusterID: img.ClusterID(), Node: 2, RaftAddr: "node2:7001", ClientAddr: "node2:9092",
					Incarnation: raftmeta.Incarnation{1}, Software: "old", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: version}, nil
			})
			return err
		}
		require.NoError(t, register(raftmeta.MetadataV4))
		require.ErrorIs(t, n.CheckQueues(), engine.ErrNoQueues)
		err := n.EnableQueues(t.Context())
		require.ErrorIs(t, err, engine.ErrNoQueues)
		require.ErrorContains(t, err, "node 2 runs old")

		require.NoError(t, register(core.QueuesVersion))
		require.NoError(t, n.CheckQueues())
		require.NoError(t, register(raftmeta.MetadataV3), "a rollback before the first queue")
		require.NoError(t, register(core.QueuesVersion))
		require.NoError(t, n.EnableQueues(t.Context()))
		require.ErrorIs(t, register(raftmeta.MetadataV4), raftmeta.UnsupportedVersion)
		require.False(t, n.Core.Store.HasShares())
	})
}

func TestExportWithoutQueuesNeedsNoPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenOldNode(t)
		req := share.ExportRequest{Pin: []share.ExportTopic{{ID: [16]byte{1}, Partitions: []int32{0}}}}
		resp, err := n.ExportShares(t.Context(), req)
		require.NoError(t, err)
		require.Zero(t, resp)

		require.NoError(t, n.EnableQueues(t.Context()))
		_, err = n.ExportShares(t.Context(), req)
		require.ErrorIs(t, err, engine.ErrTopicDeleted)
	})
}

func TestRowTTLWaitsForOlderNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenOldNode(t)
		topic := clustertest.CreateTopic(t, n, engine.NewTopic{Name: "t", Number: 1})
		register := func(version raftmeta.MetadataVersion) error {
			_, _, err := n.Core.ChangeMetadata(t.Context(), func(img *raftmeta.Image) (raftmeta.Command, error) {
				return &raftmeta.RegisterBroker{ClusterID: img.ClusterID(), Node: 2, RaftAddr: "node2:7001", ClientAddr: "node2:9092",
					Incarnation: raftmeta.Incarnation{1}, Software: "old", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: version}, nil
			})
			return err
		}
		ttl := map[string]string{core.RowTTLProperty: "1000"}
		alter := func() error {
			return n.AlterTopic(t.Context(), topic.ID, func(s engine.Settings) (engine.Settings, error) {
				s.Properties = ttl
				return s, nil
			})
		}
		require.NoError(t, register(core.RowExpiryVersion-1))
		created := n.CreateTopic(t.Context(), engine.NewTopic{Name: "new", ID: engine.TopicID{9}, Number: 1, Settings: engine.Settings{Properties: ttl}}, false)
		for _, err := range []error{created, alter()} {
			require.ErrorAs(t, err, new(*engine.ConfigError))
			require.ErrorContains(t, err, "node 2")
		}

		require.NoError(t, register(core.RowExpiryVersion))
		require.NoError(t, alter())
		require.Equal(t, ttl, n.Core.Machine.Image().TopicByID(topic.ID).Configs)
		require.ErrorIs(t, register(core.RowExpiryVersion-1), raftmeta.UnsupportedVersion)
	})
}
