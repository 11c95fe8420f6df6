package multiraft

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// If the transfer target is lost just as it is asked to lead, proposals must not stay blocked for a
// whole proposal timeout.
func TestTransferToUnreachableReplicaTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(1)
		from := c.dataLeader()
		to := c.nodes[int(from.id)%3]
		began := time.Now()
		err := from.data.Transfer(t.Context(), base.ReplicaID(to.id), func(context.Context) (bool, error) {
			c.net.Isolate(fmt.Sprintf("node%d", to.id))
			return true, nil
		})
		if err == nil {
			t.Fatal("a replica that is cut off leads")
		}
		if took := time.Since(began); took > DefaultProposeTimeout/2 {
			t.Fatalf("nothing was taken for %v", took)
		}
		c.produce(1, 0, 1, 10)
	})
}

func TestOppositeTransfersDoNotDuel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(1)
		from := c.dataLeader()
		to := c.nodes[int(from.id)%3]
		_, before, _ := from.data.Leader()
		ended := make(chan error, 1)
		go func() { ended <- from.data.Transfer(t.Context(), base.ReplicaID(to.id), nil) }()
		for synctest.Wait(); !to.data.IsLeader(); synctest.Wait() {
			time.Sleep(testTick / 100)
		}
		require.NoError(t, to.data.node.host.RequestLeaderTransfer(uint64(dataShard), uint64(from.id)))
		require.ErrorIs(t, <-ended, ErrNotReady)
		_, after, _ := from.data.Leader()
		require.Equal(t, before+2, after)
	})
}

func TestReadIndexDoesNotWaitForTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(1)
		c.requireEqual()
		began := time.Now()
		for range 10 {
			for _, m := range c.nodes {
				synctest.Wait()
				require.NoError(t, m.data.ReadIndex(t.Context()))
			}
		}
		require.Less(t, time.Since(began), testTick)
	})
}

func TestReadIndexSurvivesLeadershipTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(1)
		c.requireEqual()
		c.net.SlowAll(faultnet.Conditions{Latency: testTick / 20})
		from := c.dataLeader()
		to := c.nodes[int(from.id)%3]
		var readers sync.WaitGroup
		defer readers.Wait()
		var transferred atomic.Bool
		defer transferred.Store(true)
		for _, m := range c.nodes {
			readers.Go(func() {
				for !transferred.Load() {
					began := time.Now()
					assert.NoError(t, m.data.ReadIndex(t.Context()))
					assert.Less(t, time.Since(began), m.data.node.pacer.electionTimeout(), "node %d", m.id)
				}
			})
		}
		require.NoError(t, from.data.Transfer(t.Context(), base.ReplicaID(to.id), nil))
	})
}

func TestReadIndexRejectsReplacedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1, nil)
		c.createPartition(1)
		replaced := &Shard{node: c.nodes[0].node, id: dataShard, replica: 9}
		require.ErrorIs(t, replaced.ReadIndex(t.Context()), ErrShardStopped)
	})
}
