package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/raftmeta"
)

// withoutMetadata returns a cluster at the first metadata version. Node 3 is down, and has lost its snapshot of the metadata.
// last is its registration.
func withoutMetadata(t *testing.T) (c *clustertest.Cluster, last raftmeta.RegisterBroker) {
	c = clustertest.Open(t, 3, func(cfg *core.Config) { cfg.LowestVersion, cfg.RaftLogEntries = true, 16 })
	for range 20 { // entries that cause a snapshot
		_, _, err := c.Nodes[0].Core.Propose(t.Context(), &raftmeta.AllocateProducerIDs{BrokerEpoch: c.Nodes[0].Core.BrokerEpoch()})
		require.NoError(t, err)
	}
	time.Sleep(time.Second)
	last = c.Nodes[2].Parts.Joiner.Registration("")
	c.Stop(2)
	require.NoError(t, c.Disks[2].RemoveAll("/leat/raft"))
	return c, last
}

func TestCorruptMetadataRebuildsTheNodeOnlyIfAnotherIsOld(t *testing.T) {
	t.Parallel()
	for name, old := range map[string]raftmeta.NodeID{"another node": 2, "the node before its upgrade": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, last := withoutMetadata(t)
				r := last
				if old == 2 {
					r = c.Nodes[1].Parts.Joiner.Registration("")
				}
				r.MaxVersion = raftmeta.MetadataV10
				_, _, err := c.Nodes[0].Core.ChangeMetadata(t.Context(), func(*raftmeta.Image) (raftmeta.Command, error) { return &r, nil })
				require.NoError(t, err)
				require.NoError(t, c.Start(2))
				joiner := c.Nodes[2].Parts.Joiner
				require.EqualValues(t, 4, joiner.MetaReplica())
				require.Equal(t, old == 2, joiner.Registration("").Directory != last.Directory, "the directory has a new id")
			})
		})
	}
}

// The node crashes after a peer has served its request.
func TestRepeatedRequestGetsTheSameMetadataReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, last := withoutMetadata(t)
		time.Sleep(5 * time.Second) // for an election
		reply, err := c.Nodes[0].Parts.Joiner.ServeReplace(t.Context(), join.ReplaceRequest{Broker: last, Replica: 3})
		require.NoError(t, err)
		require.EqualValues(t, 4, reply.Replica)
		time.Sleep(5 * time.Second)
		require.NoError(t, c.Start(2))
		require.Equal(t, reply.Replica, c.Nodes[2].Parts.Joiner.MetaReplica())
		require.Equal(t, last.Directory, c.Nodes[2].Parts.Joiner.Registration("").Directory)
	})
}
