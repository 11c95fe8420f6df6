package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// The caller leaves after its batches have locked their rows, and before the coordinator has the commit.
func TestInterruptedTwoPhaseCommitUnlocksRows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, follower := s.roles()
		require.NoError(t, increment(t.Context(), s.Node(leader), "k", "far"))
		hold := func(on bool) {
			for id := 1; id <= s.Len(); id++ {
				require.NoError(t, s.at(id).HoldCommits(t.Context(), on))
			}
		}
		hold(true)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, increment(ctx, s.Node(leader), "k", "far"), leat.ErrOutcomeUnknown)
		hold(false)
		start := time.Now()
		require.NoError(t, increment(t.Context(), s.Node(follower), "k"))
		require.Less(t, time.Since(start), time.Second)
		require.Equal(t, 2, rowNumber(t, s.Node(follower), "k"))
	})
}
