package join

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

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
