package merged

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// The leader rejects the renewal of a job that a commit has just finished, while Update still waits for its own replica.
func TestRenewalDuringCommitCancelsNoJob(t *testing.T) {
	inCluster(t, func(t *testing.T, w *world) {
		const jobs = 70 // their commits span three renewals
		require.NoError(t, w.log.AlterQueue(t.Context(), "workers", func(c *leat.QueueConfig) { c.LockDuration = 3 * time.Second }))
		fixture.Produce(t, w.log, "jobs", 0, make([]string, jobs)...)
		w.cluster.SlowDisk(w.node, 100*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		defer cancel()
		err := w.log.Work(ctx, "workers", []string{"jobs"}, func(ctx context.Context, j *leat.Job) error {
			time.Sleep(time.Duration(j.Offset) * 50 * time.Millisecond)
			assert.NoError(t, w.log.Update(ctx, func(tx *leat.Tx) error {
				assert.NoError(t, tx.Produce(leat.Record{Topic: "events"}))
				return tx.Ack(j)
			}))
			assert.NoError(t, context.Cause(ctx))
			return nil
		}, leat.WithWorkers(jobs))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Len(t, w.events()[""], jobs)
	})
}
