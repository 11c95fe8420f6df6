package cluster

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/raftmeta"
)

// An earlier release would run the replica that the stored identity names, even if that was removed.
func TestOpenSavesReplacedMetaReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 3, func(cfg *Config) { cfg.ReplaceAfter = 2 * cfg.SessionTimeout })
		c.add()
		old := c.nodes[1].metaReplica()
		c.stop(1)
		var replica raftmeta.Replica
		require.Eventually(t, func() bool {
			s := c.nodes[0].machine.Image().Shard(raftmeta.MetadataShard)
			replica, _ = s.On(2)
			return replica.ID > old && !s.Moving()
		}, time.Minute, 100*time.Millisecond)
		require.NoError(t, c.open(1))
		v, _, err := c.nodes[1].store.Get(identity.Setting)
		require.NoError(t, err)
		saved, err := identity.Parse(v)
		require.NoError(t, err)
		require.Equal(t, replica.ID, saved.Replica)
	})
}

// The live image never moves back, and the replica's snapshots are of its own position.
func TestResumedMachine(t *testing.T) {
	t.Parallel()
	command := raftmeta.EncodeCommand(&raftmeta.Bootstrap{ClusterID: "c", Founders: []base.NodeID{1}})
	machineAt := func(index base.RaftIndex) *raftmeta.Machine {
		m := raftmeta.NewMachine()
		m.Apply(index, command)
		return m
	}
	type step struct {
		restore     bool
		index, live base.RaftIndex
	}
	for _, steps := range [][]step{
		{{false, 9, 10}, {false, 10, 10}, {false, 11, 11}, {true, 20, 20}},
		{{true, 5, 10}, {false, 10, 10}, {false, 12, 12}},
		{{true, 15, 15}, {false, 16, 16}},
	} {
		m := &resumedMachine{live: machineAt(10), replay: raftmeta.NewMachine()}
		for _, s := range steps {
			var snapshot bytes.Buffer
			if s.restore {
				require.NoError(t, machineAt(s.index).Snapshot(&snapshot))
				require.NoError(t, m.Restore(&snapshot))
			} else {
				m.Apply(s.index, command)
			}
			require.NoError(t, m.live.Err())
			require.Equal(t, s.live, m.live.Image().Index(), "%+v", steps)
			require.NoError(t, m.Snapshot(&snapshot))
			img, err := raftmeta.ReadImage(&snapshot)
			require.NoError(t, err)
			require.Equal(t, s.index, img.Index(), "%+v", steps)
		}
	}
}
