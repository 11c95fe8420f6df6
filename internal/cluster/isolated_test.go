package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// isolatedShop returns a node that has noticed the loss of its quorum, and a node of the majority.
func isolatedShop(t *testing.T) (isolated, other *leat.Log) {
	s := newShop(t)
	leader, follower := s.roles()
	s.Isolate(follower)
	t.Cleanup(s.Heal)
	time.Sleep(15 * time.Second)
	return s.Node(follower), s.Node(leader)
}

func TestQueueUnknownToIsolatedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		isolated, other := isolatedShop(t)
		w, err := other.NewWorker(t.Context(), "workers", []string{"jobs"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		_, err = isolated.DescribeQueue(t.Context(), "workers")
		require.ErrorIs(t, err, leat.ErrNoQuorum)
		_, err = isolated.Redrive(t.Context(), "workers")
		require.ErrorIs(t, err, leat.ErrNoQuorum)
		_, err = other.DescribeQueue(t.Context(), "missing")
		require.ErrorIs(t, err, leat.ErrUnknownGroup)
		require.NotErrorIs(t, err, leat.ErrNoQuorum)
	})
}

func TestCheckpointOnIsolatedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		isolated, _ := isolatedShop(t)
		require.ErrorIs(t, isolated.Checkpoint(t.Context(), "/backup"), leat.ErrNoQuorum)
	})
}
