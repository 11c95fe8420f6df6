package cluster_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/raftmeta"
)

func TestJobControlWaitsForAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t, lowestVersion), t.Context()
		l := s.Node(1)
		register := func(version raftmeta.MetadataVersion) error {
			_, _, err := s.at(1).Core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
				return &raftmeta.RegisterBroker{ClusterID: img.ClusterID(), Node: 9, RaftAddr: "node9:7001", ClientAddr: "node9:9092",
					Incarnation: raftmeta.Incarnation{1}, Software: "old", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: version}, nil
			})
			return err
		}
		require.NoError(t, increment(ctx, l, "k", "mails"))
		w, err := l.NewWorker(ctx, "q", []string{"mails"})
		require.NoError(t, err)
		jobs, err := w.Take(ctx, 1)
		require.NoError(t, err)
		require.NoError(t, w.Finish(ctx, leat.RetryAfter(time.Hour, nil), jobs...))
		listed, _, err := l.Jobs(ctx, "q", leat.JobQuery{})
		require.NoError(t, err)
		require.NoError(t, register(core.JobControlVersion-1), "neither a retry nor a listing prevents a rollback")

		calls := func() []error {
			_, _, list := l.Jobs(ctx, "q", leat.JobQuery{})
			_, cancel := l.CancelJob(ctx, "q", listed[0].JobID)
			_, selection := l.CancelJobs(ctx, "q", leat.JobSelection{All: true})
			return []error{list, cancel, selection, l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.Paused = true }),
				l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 1 }), l.SetSchedule(ctx, leat.Schedule{Name: "s", Every: time.Hour, Topic: "mails"})}
		}
		for i, err := range calls() {
			require.ErrorIs(t, err, errors.ErrUnsupported, "call %d", i)
			require.ErrorContains(t, err, "node 9 runs old", "call %d", i)
			require.NotErrorIs(t, err, leat.ErrOutcomeUnknown, "call %d", i)
		}
		require.NoError(t, register(raftmeta.MetadataVersionMax))
		require.NoError(t, errors.Join(calls()...))
		require.ErrorIs(t, register(core.JobControlVersion-1), raftmeta.UnsupportedVersion)
	})
}
