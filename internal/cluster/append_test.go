package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// One Append sends a batch to a node with a stalled disk and another to a healthy node. The second
// is acknowledged at once, and the first when the disk resumes.
func TestAppendDoesNotWaitForStalledLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6, ReplicationFactor: 1})
		require.NoError(t, err)

		ledBy := func(node base.NodeID) (found *engine.Append) {
			var b recordbatch.Builder
			b.Reset(nil)
			require.NoError(t, b.Append(time.Now().UnixMilli(), nil, []byte("v"), nil))
			batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID})
			require.NoError(t, err)
			require.Eventually(t, func() bool {
				for n := range int32(6) {
					if p := c.partition(2, "t", n); p != nil && p.Leadership().Node == node {
						found = &engine.Append{Append: storetype.Append{Batch: batch}, To: p}
						return true
					}
				}
				return false
			}, 20*time.Second, time.Millisecond)
			return found
		}
		hanging, other := ledBy(1), ledBy(2)
		c.HangDisk(1)
		defer c.RepairDisk(1)
		require.NoError(t, c.at(2).Append([]*engine.Append{hanging, other}, storetype.AppendHooks{}))
		require.NoError(t, other.Err)
		require.Equal(t, base.Offset(0), other.BaseOffset)
		require.Error(t, hanging.Err)
		c.RepairDisk(1)
		require.True(t, hanging.Finish())
		require.NoError(t, hanging.Err)
		require.Equal(t, base.Offset(0), hanging.BaseOffset)
	})
}
