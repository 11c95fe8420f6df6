package replicas

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

func TestVoterThatIsLeavingDoesNotRemain(t *testing.T) {
	m := raftmeta.Membership{Voters: []base.ReplicaID{1, 2, 3}}
	for state, want := range map[raftmeta.ReplicaState]int{raftmeta.ReplicaVoter: 2, raftmeta.ReplicaRemoving: 2, raftmeta.ReplicaLeaving: 1, raftmeta.ReplicaLost: 1} {
		dropped := raftmeta.Replica{ID: 3, State: raftmeta.ReplicaRemoving}
		meta := &raftmeta.Shard{Replicas: []raftmeta.Replica{{ID: 1, State: state}, {ID: 2, State: raftmeta.ReplicaVoter}, dropped, {ID: 4, State: raftmeta.ReplicaAdding}}}
		require.Equal(t, want, remainingVoters(meta, m, dropped), state)
	}
}
