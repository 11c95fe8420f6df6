package health

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/raftmeta"
)

// A replica being built is not in sync. The replicas that it replaces are, while they are live.
func TestInSyncReplicas(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		factor        int
		stay, come    int // old and new replicas after the move
		dead          int // how many of the last old replicas are dead
		inSync, live  int
		minInSyncMost int // the largest min.insync.replicas that admits appends
	}{
		{"stable", 3, 3, 0, 0, 3, 3, 9},
		{"a dead replica", 3, 3, 0, 1, 2, 2, 2},
		{"one is replaced", 3, 2, 1, 0, 2, 3, 9},
		{"a dead replica is replaced", 3, 2, 1, 1, 2, 2, 2},
		{"all are replaced", 3, 0, 3, 0, 0, 3, 9},
		{"replicas are added", 1, 1, 2, 0, 1, 1, 9},
		{"replicas are removed", 3, 1, 0, 2, 1, 1, 9},
	} {
		m := coretest.New(t, 6, 1, tt.factor)
		shard := m.Topic("t").Partition(0).Shard
		old := m.Image().Shard(shard).Voters()
		to := slices.Clone(old[:tt.stay])
		for id := base.NodeID(1); len(to) < tt.stay+tt.come; id++ {
			if !slices.Contains(old, id) {
				to = append(to, id)
			}
		}
		if !slices.Equal(old, to) {
			m.Apply(&raftmeta.MoveShard{Shard: shard, Version: m.Image().Shard(shard).Version, Voters: to})
		}
		for _, node := range old[tt.factor-tt.dead:] {
			m.Fence(node)
		}
		s := m.Image().Shard(shard)
		m.Self = 7 // holds no replica, so only the metadata counts
		mon := NewMonitor(m.Core, nil, NewDisks(m.Core))
		require.Len(t, mon.Placement(m.Image(), shard).InSync, tt.inSync, tt.name)
		require.Equal(t, tt.live, liveReplicas(m.Image(), s, func(raftmeta.NodeID) bool { return false }), tt.name)
		for n := 1; n < 10; n++ {
			require.Equal(t, n <= tt.minInSyncMost, enoughInSync(s, tt.live, n), "%s: min.insync.replicas %d", tt.name, n)
		}
	}
}
