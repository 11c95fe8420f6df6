package queues

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/core"
)

func TestShunnedNodeGetsJobsThatNoOtherWorkerWants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := shareHost{core: new(core.Core), asked: make(map[subscription]requests)}
		q := subscription{"q", "in"}
		require.False(t, h.withholdsJobs(q, 1, false))
		require.False(t, h.withholdsJobs(q, 1, true), "its own earlier request")
		require.False(t, h.withholdsJobs(q, 2, false))
		require.True(t, h.withholdsJobs(q, 1, true))
		require.False(t, h.withholdsJobs(q, 1, false))
		require.True(t, h.withholdsJobs(q, 1, true))
		require.False(t, h.withholdsJobs(subscription{"other", "in"}, 1, true))
		require.False(t, h.withholdsJobs(subscription{"q", "other"}, 1, true))
		time.Sleep(askedMax)
		require.False(t, h.withholdsJobs(q, 1, true))
		h.unloadOutdated()
		require.Empty(t, h.asked)
	})
}
