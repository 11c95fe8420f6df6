package clusterinfo

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// Every replica of a shard of three or five is available, down, lost, or lost on a node that is down.
func TestOfflineAdviceRecoversOnlyFromLostReplicas(t *testing.T) {
	t.Parallel()
	for _, n := range []int{3, 5} {
		for states := range 1 << (2 * n) {
			var replicas, left []raftmeta.Replica
			var down []base.NodeID
			intactButDown := false
			for i := range n {
				isDown, isLost := states>>(2*i)&1 != 0, states>>(2*i)&2 != 0
				r := raftmeta.Replica{Node: base.NodeID(i + 1), State: raftmeta.ReplicaVoter}
				if isLost {
					r.State = raftmeta.ReplicaLost
				}
				if isDown {
					down = append(down, r.Node)
				}
				if !isDown && !isLost {
					left = append(left, r)
				}
				replicas, intactButDown = append(replicas, r), intactButDown || isDown && !isLost
			}
			if len(left) > n/2 {
				continue
			}
			advice := offlineAdvice(replicas, left, down)
			require.Equal(t, !intactButDown && len(left) == 1, strings.Contains(advice, "recover"), advice)
			require.Equal(t, intactButDown, strings.Contains(advice, "start nodes"), advice)
		}
	}
}
