package replicationtest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
)

// A drain names the node that has no space for its replica, and finishes once that node's volume is enlarged.
func TestDrainWaitNamesTargetWithoutSpace(t *testing.T) {
	t.Parallel()
	const capacity = 4 << 30
	for reason, free := range map[string]int64{
		"whose disk is full": 0,
		"which has too little free disk space for a replica": 250 << 20, // less than the reserve that an incoming replica must leave
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newMachines(t, 3, WithNodeConfig(func(_ int, cfg *leat.Config) {
					cfg.Cluster = &replication.Config{ReplicationFactor: 2, ShardsPerFactor: 1, DisableBalancing: true}
					seam.Of(cfg).RaftLogEntries = 16 // so that a new replica needs a Raft snapshot
				}))
				for id := 1; id <= 3; id++ {
					c.sim.Disk(id).SetCapacity(capacity)
				}
				c.Start(1, 2, 3)
				_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				p, err := c.Node(1).NewProducer()
				require.NoError(t, err)
				for range 100 {
					_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: make([]byte, 1000)})
					require.NoError(t, err)
				}
				require.NoError(t, p.Close())
				info, err := c.Node(1).ClusterInfo(t.Context())
				require.NoError(t, err)
				target := 1 + slices.IndexFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.Replicas == 0 })
				drained := target%3 + 1
				c.sim.Disk(target).Occupy()
				c.sim.Disk(target).SetCapacity(capacity + free)
				time.Sleep(10 * time.Second) // until the node has measured its disk

				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				err = c.Node(drained).DrainNode(ctx, uint64(drained))
				require.ErrorContains(t, err, fmt.Sprintf("waiting for node %d, %s: enlarge its volume", target, reason))

				c.sim.Disk(target).SetCapacity(2 * capacity)
				ctx, cancel = context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				require.NoError(t, c.Node(drained).DrainNode(ctx, uint64(drained)))
			})
		})
	}
}
