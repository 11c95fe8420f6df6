package multiraft

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestRestartReadsAppliedBatchesOnlyForFollowers(t *testing.T) {
	withLeader(t, func(t *testing.T, c *cluster, leader *member, _ func(int32, int) *PendingAppend) {
		const batches, batchBytes = 8, 10_000
		restart := func(m *member) {
			m.open()
			m.startData(ShardConfig{Replica: base.ReplicaID(m.id)})
		}
		lagging := c.nodes[leader.id%3]
		lagging.close()
		c.produce(100, 0, batches, batchBytes)
		for _, m := range c.nodes {
			m.close()
		}
		restart(leader)
		applied, err := leader.data.Applied()
		require.NoError(t, err)
		entries, _, err := leader.node.logs.IterateEntries(nil, 0, uint64(dataShard), uint64(leader.id), 1, uint64(applied)+1, math.MaxUint64)
		require.NoError(t, err)
		require.Len(t, entries, int(applied))
		require.Greater(t, len(entries), batches)
		for _, e := range entries {
			require.Less(t, len(e.Cmd), batchBytes)
		}

		restart(lagging)
		time.Sleep(10 * time.Second)
		lagging.requireBatches(100, batches)
		require.Empty(t, lagging.node.Transfers(), "the batches come from the log")
	})
}
