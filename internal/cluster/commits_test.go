package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Updates are unavailable until the last node without transaction support is upgraded.
func TestUpdateRequiresSupportOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		register := func(life byte, newest raftmeta.MetadataVersion) {
			t.Helper()
			r := &raftmeta.RegisterBroker{Node: 2, ClusterID: c.identity.ClusterID, Incarnation: raftmeta.Incarnation{life}, Directory: raftmeta.Directory{2},
				RaftAddr: "other:1", ClientAddr: "other:2", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: newest}
			res, _, err := c.changeMetadata(t.Context(), func(*raftmeta.Image) (raftmeta.Command, error) { return r, nil })
			require.NoError(t, err)
			require.NoError(t, res.Err())
		}
		register(1, raftmeta.MetadataV2)
		err := c.CheckCommit(t.Context())
		require.ErrorIs(t, err, engine.ErrNoTransactions)
		require.ErrorContains(t, err, "upgrade")
		register(1, raftmeta.MetadataV3)
		require.NoError(t, c.CheckCommit(t.Context()))
	})
}
