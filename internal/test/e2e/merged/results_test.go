package merged

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestConcurrentCallsShareBatches(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		server := fixture.Server(w.log)
		before, stored, calls := w.log.Metrics(), server.Metrics(), w.startOthers(20)
		for _, c := range calls {
			require.NoError(t, c.wait())
		}
		after := w.log.Metrics()
		require.EqualValues(t, 20, after.MergedUpdates)
		require.EqualValues(t, 20, after.Update.Commits-before.Update.Commits)
		if w.cluster != nil {
			require.EqualValues(t, 20, server.Metrics().Cluster.OnePhaseCommits-stored.Cluster.OnePhaseCommits)
		} else {
			require.EqualValues(t, 2, server.Metrics().Produce.Batches-stored.Produce.Batches)
		}
		w.requireUndisturbed(calls)
	})
}

// blocked starts a call whose function blocks after fn, until resume has been called.
func (w *world) blocked(name string, fn func(*leat.Tx) error) (c *call, resume func()) {
	resumed := make(chan struct{})
	return w.start(w.t.Context(), name, func(tx *leat.Tx) error {
		err := fn(tx)
		<-resumed
		return err
	}), func() { close(resumed) }
}

func TestStaleReadRerunsOnlyItsCall(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		stale, resume := w.blocked("stale", w.add("k", 1))
		require.NoError(t, w.rows.Put(t.Context(), "k", 10))
		others := w.startOthers(5)
		resume()
		require.NoError(t, stale.wait())
		require.Equal(t, 2, stale.runs)
		require.Equal(t, 11, w.row("k"))
		w.requireUndisturbed(others)
		require.Zero(t, w.log.Metrics().MergedUpdates, "the merged commit was not rejected")
		require.Zero(t, w.log.Metrics().Produce.FailedRecords)
	})
}

func TestDeletedTopicFailsOnlyItsCall(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		fixture.CreateTopic(t, w.log, "gone", leat.TopicConfig{})
		doomed, resume := w.blocked("doomed", func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "gone"}) })
		require.NoError(t, w.log.DeleteTopic(t.Context(), "gone"))
		others := w.startOthers(5)
		resume()
		require.ErrorIs(t, doomed.wait(), leat.ErrTopicDeleted)
		w.requireUndisturbed(others)
		require.Empty(t, w.events()["doomed"])
	})
}

func TestReadOfAMergedWriteIsNotLost(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		// Each call sets its row to one more than the other's. Without a conflict, both would set 1.
		follow := func(from, to string) func(*leat.Tx) error {
			return func(tx *leat.Tx) error {
				value, _, err := w.rows.GetTx(tx, from)
				return errors.Join(err, w.rows.PutTx(tx, to, value+1))
			}
		}
		ctx := t.Context()
		calls := []*call{w.start(ctx, "a", follow("x", "y")), w.start(ctx, "b", follow("y", "x")), w.start(ctx, "c", w.add("k", 1)), w.start(ctx, "d", w.add("k", 1))}
		others := w.startOthers(5)
		for _, c := range calls {
			require.NoError(t, c.wait())
		}
		require.Equal(t, 3, w.row("x")+w.row("y"))
		require.Equal(t, 2, w.row("k"))
		w.requireUndisturbed(others)
	})
}

func TestMergedBatchStaysWithinTopicLimit(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		fixture.CreateTopic(t, w.log, "small", leat.TopicConfig{MaxMessageBytes: 1024})
		var calls []*call
		for i := range 6 {
			calls = append(calls, w.start(t.Context(), fmt.Sprint(i), func(tx *leat.Tx) error {
				return tx.Produce(leat.Record{Topic: "small", Value: []byte(strings.Repeat("v", 400))})
			}))
		}
		for _, c := range calls {
			require.NoError(t, c.wait())
		}
		require.EqualValues(t, 2, w.log.Metrics().MergedUpdates)
		require.Len(t, fixture.CommittedValues(t, w.log, "small"), 6)
	})
}

// The keys that were read are part of the commit, so the other calls would wait for their transfer.
func TestReadKeysCountTowardTheSizeLimits(t *testing.T) {
	for keyBytes, merged := range map[int]int64{17 << 10: 0, 15 << 10: 17} {
		synctest.Test(t, func(t *testing.T) {
			w := standalone(t)
			var calls []*call
			for range 20 {
				calls = append(calls, w.start(t.Context(), "reads", func(tx *leat.Tx) error {
					_, _, err := w.rows.GetTx(tx, strings.Repeat("k", keyBytes))
					return err
				}))
			}
			for _, c := range calls {
				require.NoError(t, c.wait())
			}
			require.Equal(t, merged, w.log.Metrics().MergedUpdates, "keys of %d bytes", keyBytes)
		})
	}
}

func TestAcknowledgementsShareACommit(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		jobs := w.takeJobs(6)
		var calls []*call
		for i := range jobs {
			name, j := fmt.Sprint("job", i), jobs[len(jobs)-1-i]
			calls = append(calls, w.start(t.Context(), name, func(tx *leat.Tx) error { return errors.Join(w.add(name, 1)(tx), tx.Ack(j)) }))
		}
		w.requireUndisturbed(calls)
		require.EqualValues(t, 6, w.log.Metrics().MergedUpdates)
		left, _, err := w.log.Jobs(t.Context(), "workers", leat.JobQuery{})
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

func TestSecondAcknowledgementIsRejected(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		jobs := w.takeJobs(2)
		ack := func(name string, j *leat.Job) *call {
			return w.start(t.Context(), name, func(tx *leat.Tx) error { return errors.Join(w.add(name, 1)(tx), tx.Ack(j)) })
		}
		first, second, other := ack("first", jobs[0]), ack("second", jobs[0]), ack("other", jobs[1])
		require.ErrorIs(t, errors.Join(first.wait(), second.wait()), leat.ErrLockLost)
		require.Equal(t, 1, w.row("first")+w.row("second"))
		w.requireUndisturbed([]*call{other})
	})
}

func TestOneCallGetsAnExpectedOffset(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		for name, fn := range map[string]func(*leat.Tx) error{
			"row": func(tx *leat.Tx) error {
				return errors.Join(w.rows.ExpectRowTx(tx, "k", leat.NoOffset), w.rows.PutTx(tx, "k", 1))
			},
			"partition": func(tx *leat.Tx) error {
				return errors.Join(tx.ExpectPartition(leat.TopicPartition{Topic: "jobs"}, leat.NoOffset), tx.Produce(leat.Record{Topic: "jobs"}))
			},
		} {
			first, resumeFirst := w.blocked(name, fn)
			second, resumeSecond := w.blocked(name, fn)
			resumeFirst()
			resumeSecond()
			require.ErrorIs(t, errors.Join(first.wait(), second.wait()), leat.ErrConflict, name)
			require.Len(t, w.events()[name], 1, name)
		}
	})
}

// An acknowledgement needs no free space, unlike the calls that share its commit.
func TestFullDiskFailsOnlyCallsWithRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := standalone(t)
		jobs := w.takeJobs(2)
		w.disk.Occupy()
		time.Sleep(2 * time.Second)
		writes := w.start(t.Context(), "writes", func(tx *leat.Tx) error { return tx.Ack(jobs[0]) })
		require.NoError(t, w.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Ack(jobs[1]) }))
		require.ErrorIs(t, writes.wait(), leat.ErrDiskFull)
		w.disk.Vacate()
		time.Sleep(time.Minute)
		require.Empty(t, w.events()["writes"])
		require.NoError(t, w.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Ack(jobs[0]) }))
	})
}
