package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/raftmeta"
)

// One file has the Raft state of the metadata and of a shard's only replica.
func TestOnlyReplicaIsSalvagedOnceTheMetadataIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRotting(t, leat.TopicConfig{Partitions: 1, ReplicationFactor: 1}, 1, time.Hour)
		node := int(c.shards()[0].Preferred)
		c.Stop(node)
		c.rotKey(node, keys.Shard(keys.KindRaftMeta, raftmeta.MetadataShard))
		_, err := leat.Salvage(c.ctx, c.PowerOn(node), leat.SalvageConfig{})
		require.ErrorIs(t, err, leat.ErrCorrupt)
		require.ErrorContains(t, err, "start this node")

		c.startSalvaging(node)
		require.Contains(t, c.alerts(node), `run "leat salvage"`)
		c.Stop(node)
		report, err := leat.Salvage(c.ctx, c.PowerOn(node), leat.SalvageConfig{Execute: true})
		require.NoError(t, err)
		require.Len(t, report.Replicas, 1)
		require.True(t, report.Replicas[0].Only)

		c.Start(node)
		c.produce(node, 0, []byte("after the salvage"))
		c.requireAllRecords()
		require.Empty(t, c.Node(node).Alerts())
	})
}
