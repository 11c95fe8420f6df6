package queues

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/queue"
)

func TestShunnedNodeGetsJobsThatNoOtherWorkerWants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := shareHost{core: &core.Core{Traffic: new(core.Traffic)}, asked: make(map[string]time.Time)}
		on := func(node base.NodeID) queue.Member {
			return queue.Member{ID: coordinator.NodeMemberID(node, 1), Embedded: true}
		}
		h.core.Traffic.Shun(core.Shunned{Nodes: []base.NodeID{2}})
		require.False(t, h.withholdsJobs("q", on(1)))
		require.True(t, h.withholdsJobs("q", on(2)))
		require.False(t, h.withholdsJobs("other", on(2)))
		time.Sleep(askedMax)
		require.False(t, h.withholdsJobs("q", on(2)))
		h.unloadOutdated()
		require.Empty(t, h.asked)
	})
}
