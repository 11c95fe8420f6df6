package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A transfer that fails is repeated every few seconds, and each attempt rejects the shard's proposals.
func TestPreferredLeaderIsRestoredOverSlowLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		preferred, other := s.roles()
		for _, latency := range []time.Duration{20 * time.Millisecond, 60 * time.Millisecond} {
			s.Fast()
			require.NoError(t, s.partition(preferred, "rows", 0).TransferLeadership(t.Context(), base.NodeID(other)))
			s.SlowAll(replicationtest.Link{Latency: latency})
			time.Sleep(6 * time.Second)
			require.Equal(t, preferred, s.Leader("rows", 0), latency)
		}
	})
}
