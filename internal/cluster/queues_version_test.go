package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/raftmeta"
)

func TestQueuesWaitForOlderNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t)
		register := func(version raftmeta.MetadataVersion) error {
			_, _, err := n.changeMetadata(t.Context(), func(img *raftmeta.Image) (raftmeta.Command, error) {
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

		require.NoError(t, register(queuesVersion))
		require.NoError(t, n.CheckQueues())
		require.NoError(t, register(raftmeta.MetadataV3), "a rollback before the first queue")
		require.NoError(t, register(queuesVersion))
		require.NoError(t, n.EnableQueues(t.Context()))
		require.ErrorIs(t, register(raftmeta.MetadataV4), raftmeta.UnsupportedVersion)
		require.False(t, n.store.HasShares())
	})
}

func TestExportWithoutQueuesNeedsNoPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t)
		req := share.ExportRequest{Pin: []share.ExportTopic{{ID: [16]byte{1}, Partitions: []int32{0}}}}
		resp, err := n.ExportShares(t.Context(), req)
		require.NoError(t, err)
		require.Zero(t, resp)

		require.NoError(t, n.EnableQueues(t.Context()))
		_, err = n.ExportShares(t.Context(), req)
		require.ErrorIs(t, err, engine.ErrTopicDeleted)
	})
}
