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
		h := shareHost{core: new(core.Core), asked: make(map[string]time.Time)}
		require.False(t, h.withholdsJobs("q", false))
		require.True(t, h.withholdsJobs("q", true))
		require.False(t, h.withholdsJobs("other", true))
		time.Sleep(askedMax)
		require.False(t, h.withholdsJobs("q", true))
		h.unloadOutdated()
		require.Empty(t, h.asked)
	})
}
