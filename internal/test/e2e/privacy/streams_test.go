package privacy

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestEraseRemovesAStreamWithItsKey(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		type event = leat.Event[string, string]
		ctx, m, text := t.Context(), markers{}, leat.StringCodec()
		streams, err := leat.OpenStreams(ctx, d.Log, "customers", text, text, leat.TopicConfig{Partitions: 2})
		require.NoError(t, err)
		profile := string(m.new("row of the aggregate", 0))
		profiles, err := leat.OpenAggregate(ctx, streams.Topic(), "profiles", text, text, func(e event) []string { return []string{e.Key.Stream} },
			func(_ string, row *string, e event) error {
				if e.Tombstone {
					return leat.DeleteRow()
				}
				*row = profile
				return nil
			}, leat.AggregateConfig[string]{})
		require.NoError(t, err)
		customer := string(m.new("key", 0))
		require.NoError(t, fixture.OnlyError(streams.Append(ctx, customer, 0, string(m.new("event", 0)), string(m.new("large event", 100<<10)))))
		require.NoError(t, fixture.OnlyError(profiles.Sync(ctx)))
		require.Len(t, d.search(m), 4)

		require.NoError(t, streams.Delete(ctx, customer))
		require.Zero(t, erase(t, d.Log))
		require.Empty(t, d.search(m))
		version, err := streams.Append(ctx, customer, leat.AnyVersion)
		require.NoError(t, err)
		require.EqualValues(t, 3, version)
	})
}

func TestEraseRemovesTheJobsAndDeadLettersOfAStream(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		ctx, m, text := t.Context(), markers{}, leat.StringCodec()
		streams, err := leat.OpenStreams(ctx, d.Log, "customers", text, text, leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		require.NoError(t, d.Log.AlterQueue(ctx, "mailer", func(c *leat.QueueConfig) { c.OrderByKey = true }))
		worker, err := d.Log.NewWorker(ctx, "mailer", []string{"customers"})
		require.NoError(t, err)
		defer worker.Close()
		finishNext := func(result error) {
			jobs, err := worker.Take(ctx, 1)
			assert.NoError(t, err)
			assert.NoError(t, worker.Finish(ctx, result, jobs...))
		}
		customer := string(m.new("key", 0))
		events := []string{string(m.new("dead", 0)), string(m.new("snoozed", 0)), string(m.new("blocked", 0))}
		require.NoError(t, fixture.OnlyError(streams.Append(ctx, customer, 0, events...)))
		finishNext(leat.Reject(errors.New("failed")))
		finishNext(leat.Snooze(time.Hour))

		require.NoError(t, streams.Delete(ctx, customer))
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { finishNext(nil) }) // the deletion
		require.Zero(t, erase(t, d.Log))
		require.Empty(t, d.search(m))
	})
}
