package table

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestKeepRunningRestartsOnlyAfterTemporaryErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.New(t)
		for _, tc := range []struct {
			err       error
			temporary bool
		}{
			{&leat.LeaderError{}, true},
			{&leat.ProcessError{Err: fmt.Errorf("billing: %w", leat.ErrDiskFull)}, true},
			{errors.Join(leat.ErrUnknownTopic, leat.ErrNoQuorum), true},
			{leat.ErrGroupNotAvailable, true},
			{&leat.ProcessError{Err: errors.New("bad record")}, false},
			{errors.Join(leat.ErrStorageFailed, leat.ErrDiskFull), false},
			{leat.ErrUnknownTopic, false},
			{leat.ErrMaxPollInterval, false},
		} {
			results := []error{tc.err, nil}
			err := l.KeepRunning(t.Context(), func() (err error) {
				err, results = results[0], results[1:]
				return err
			})
			require.Equal(t, tc.temporary, err == nil, "%v", tc.err)
		}

		calls := 0
		failing := func() error { calls++; return leat.ErrDiskFull }
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		require.Equal(t, context.DeadlineExceeded, l.KeepRunning(ctx, failing))
		require.Equal(t, 8, calls, "after 1, 2, 4, 8, 16, 30 and 30 s")
		require.NoError(t, l.Close())
		require.ErrorIs(t, l.KeepRunning(t.Context(), failing), leat.ErrClosed)
	})
}

func TestKeepRunningCarriesProcessAndWorkThroughALostQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		l := c.Node(1)
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		handled, ended := make(chan string, 100), make(chan error, 2)
		keep := func(run func() error) { go func() { ended <- l.KeepRunning(ctx, run) }() }
		keep(func() error {
			return l.Process(ctx, "process", []string{"in"}, func(*leat.Tx, leat.Record) error { handled <- "Process"; return nil })
		})
		time.Sleep(5 * time.Second)

		c.Kill(2)
		c.Kill(3)
		keep(func() error {
			return l.Work(ctx, "work", []string{"in"}, func(context.Context, *leat.Job) error { handled <- "Work"; return nil })
		})
		time.Sleep(5 * time.Minute)
		require.Empty(t, ended)
		c.Start(2, 3)
		fixture.Produce(t, l, "in", 0, "x")
		time.Sleep(time.Minute)
		require.Empty(t, ended)
		require.ElementsMatch(t, []string{"Process", "Work"}, []string{<-handled, <-handled})
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
		require.ErrorIs(t, <-ended, context.Canceled)
	})
}
