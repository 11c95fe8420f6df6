package streams

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// work runs the queue "q", and returns the jobs that have succeeded. A job's result is that of its value in results.
func (s *site) work(results map[string]error) (got []element) {
	s.Helper()
	var mu sync.Mutex
	s.runFor(func(ctx context.Context) error {
		return s.streams.Topic().Work(ctx, "q", func(_ context.Context, _ *leat.Job, e event) error {
			if err := results[e.Value]; err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			got = append(got, elementOf(e))
			return nil
		})
	})
	return got
}

func (s *site) orderByKey() {
	require.NoError(s, s.log.AlterQueue(s.ctx, "q", func(c *leat.QueueConfig) { c.OrderByKey = true }))
}

func TestEraseCancelsOnlyTheJobsOfDeletedEvents(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.orderByKey()
		s.append("ann", 0, "slow", "blocked")
		s.append("bob", 0, "slow")
		s.delete("ann")
		s.append("ann", 3, "later")
		require.Empty(s, s.work(map[string]error{"slow": leat.Snooze(time.Hour)}))

		require.NotEmpty(s, s.erase(), "the job of the deletion has the key")
		require.Equal(s, []element{{3, ""}, {4, "later"}}, s.work(nil))
		require.Empty(s, s.erase())
		time.Sleep(time.Hour)
		require.Equal(s, []element{{1, "slow"}}, s.work(nil))
	})
}

func TestCancelJobsSparesTheDeletionOfAStream(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		require.Empty(s, s.work(nil))
		s.append("ann", 0, "a")
		s.delete("ann")
		require.NoError(s, fixture.OnlyError(s.log.CancelJobs(s.ctx, "q", leat.JobSelection{Key: []byte("ann")})))
		require.Equal(s, []element{{2, ""}}, s.work(nil))
	})
}

func TestDeadLetterHasNoCopyOfAnEvent(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.orderByKey()
		s.append("ann", 0, "a")
		s.delete("ann")
		s.append("bob", 0, "b")
		rejected := leat.Reject(errors.New("failed"))
		require.Equal(s, []element{{1, "a"}}, s.work(map[string]error{"": rejected, "b": rejected}))
		s.erase()
		dead, _, err := s.log.Jobs(s.ctx, "q", leat.JobQuery{State: leat.JobDead})
		require.NoError(s, err)
		require.Len(s, dead, 2)
		require.ElementsMatch(s, [][]byte{keyOf("ann", 2), nil}, [][]byte{dead[0].Key, dead[1].Key})
		require.NoError(s, fixture.OnlyError(s.log.Redrive(s.ctx, "q")))
		require.ElementsMatch(s, []element{{2, ""}, {1, "b"}}, s.work(nil))
	})
}

func TestRedriveDiscardsTheLetterOfADeletedEvent(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("erased", 0, "bad")
		s.append("deleted", 0, "bad")
		s.append("kept", 0, "a", "bad")
		require.Len(s, s.work(map[string]error{"bad": leat.Reject(errors.New("failed"))}), 1)
		s.delete("erased")
		require.Len(s, s.work(nil), 1)
		s.erase()
		s.delete("deleted")
		require.Len(s, s.work(nil), 1)

		sent, err := s.log.Redrive(s.ctx, "q")
		require.NoError(s, err)
		require.Equal(s, 1, sent)
		require.Equal(s, []element{{2, "bad"}}, s.work(nil))
		dead, _, err := s.log.Jobs(s.ctx, "q", leat.JobQuery{State: leat.JobDead})
		require.NoError(s, err)
		require.Empty(s, dead)
	})
}

func TestRedriveDiscardsNoDeletion(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		require.NoError(s, s.log.AlterQueue(s.ctx, "q", func(c *leat.QueueConfig) { c.DeadLetterCopy = false }))
		s.append("ann", 0, "a")
		s.delete("ann")
		s.work(map[string]error{"": leat.Reject(errors.New("failed"))})
		require.Empty(s, s.erase())
		require.ErrorIs(s, fixture.OnlyError(s.log.Redrive(s.ctx, "q")), leat.ErrJobState)
	})
}

// The queue copies the event only when its first attempt fails, which is after the compaction.
func TestEraseCancelsAJobThatFailsMeanwhile(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		ctx, cancel := context.WithCancel(s.ctx)
		var worker sync.WaitGroup
		defer worker.Wait()
		defer cancel()
		compacted := make(chan struct{})
		worker.Go(func() {
			_ = s.streams.Topic().Work(ctx, "q", func(_ context.Context, _ *leat.Job, e event) error { // the checks below show its work
				if e.Tombstone {
					return nil
				}
				<-compacted
				return leat.Snooze(time.Hour)
			}, leat.WithWorkers(2))
		})
		time.Sleep(time.Second)
		s.delete("ann")
		time.AfterFunc(5*time.Second, func() { close(compacted) })

		require.Empty(s, s.erase())
		jobs, _, err := s.log.Jobs(s.ctx, "q", leat.JobQuery{})
		require.NoError(s, err)
		require.Empty(s, jobs)
	})
}
