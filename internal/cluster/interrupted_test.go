package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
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

// The deadlines cover each step of both commit protocols.
func TestUpdateErrorAfterDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		_, follower := s.roles()
		l := s.Node(follower)
		require.NoError(t, increment(t.Context(), l, "k", "far"))
		s.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
		// sweep extends the deadline until an Update succeeds, and reports whether an outcome was unknown.
		sweep := func(topic string) (unknown bool) {
			for limit := time.Millisecond; limit < 150*time.Millisecond; limit += 6 * time.Millisecond {
				require.NoError(t, increment(t.Context(), l, "k", topic)) // opens the connections
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				err := increment(ctx, l, "k", topic)
				if cancel(); err == nil {
					break
				}
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.NotErrorIs(t, err, context.Canceled)
				require.NotContains(t, err.Error(), "exceeded\n")
				if errors.Is(err, leat.ErrOutcomeUnknown) {
					unknown = true
					require.NotErrorAs(t, err, new(*leat.LeaderError))
				} else {
					require.NotContains(t, err.Error(), "(outcome unknown)")
				}
			}
			return unknown
		}
		for _, topic := range []string{"mails", "far"} {
			// A leadership transfer can shorten the commit, so that a sweep skips its last step.
			for sweeps := 1; !sweep(topic); sweeps++ {
				require.Less(t, sweeps, 5, "no deadline made the outcome for %s unknown", topic)
			}
		}
	})
}

// The functions of a commit group read from the group's view, which does not have their contexts.
func TestReadInCommitGroupEndsWithCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, follower := s.roles()
		l := s.Node(follower)
		require.NoError(t, increment(t.Context(), l, "k"))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var runs int
		var isolated time.Time
		err := l.Update(ctx, func(tx *leat.Tx) error {
			if runs++; runs == 1 {
				return errors.Join(incrementTx(ctx, l, tx, "k"), increment(ctx, s.Node(leader), "k"))
			}
			s.Isolate(follower)
			isolated = time.Now()
			time.AfterFunc(100*time.Millisecond, cancel)
			return incrementTx(ctx, l, tx, "k")
		})
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, 100*time.Millisecond, time.Since(isolated))
		s.Heal()
	})
}
