package mirror_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/replication/replicationtest"
)

// work finishes jobs of a queue one at a time, with an outcome for each, and returns their values.
func work(t *testing.T, log *leat.Log, queue, topic string, outcomes ...error) (values []string) {
	t.Helper()
	worker, err := log.NewWorker(t.Context(), queue, []string{topic})
	require.NoError(t, err)
	for _, outcome := range outcomes {
		jobs, err := worker.Take(t.Context(), 1)
		require.NoError(t, err)
		values = append(values, string(jobs[0].Value))
		require.NoError(t, worker.Finish(t.Context(), outcome, jobs...))
	}
	require.NoError(t, worker.Close())
	return values
}

func TestDeleteAfterWaitsForUnfinishedJobs(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		in := w.source.create("in", forever)
		w.source.create("other", forever)
		w.source.write(leat.Record{Topic: "other"})
		work(t, w.source.Log, "unrelated", "other")
		w.source.add(0, numbers(0, 5)...)
		work(t, w.source.Log, "fast", "in", nil, nil, nil, nil, nil)
		work(t, w.source.Log, "slow", "in", nil, leat.Snooze(10*time.Minute), nil)
		cfg := w.config()
		cfg.DeleteAfter = time.Minute
		m := w.startOver(hub, cfg)
		time.Sleep(11 * time.Minute)
		require.Equal(t, [2]leat.Offset{1, 5}, fixture.Bounds(t, in, 0))
		assert.NoError(t, m.Status().Err())
		assert.Contains(t, w.logs.String(), `queue \"slow\" has not finished the job in:0:1`)
		assert.NotContains(t, w.logs.String(), "resolved")

		assert.ElementsMatch(t, []string{"1", "3", "4"}, work(t, w.source.Log, "slow", "in", nil, nil, nil))
		await(t, "deletion", func() bool { return fixture.Bounds(t, in, 0)[0] == 5 })
	})
}

func TestDeleteAfterWaitsForJobsOfNewPartition(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		in := w.source.create("in", forever)
		work(t, w.source.Log, "q", "in")
		w.source.grow("in", 2)
		w.source.add(1, "0")
		w.start(deleteAfter(time.Minute))
		time.Sleep(5 * time.Minute)
		require.Equal(t, [2]leat.Offset{0, 1}, fixture.Bounds(t, in, 1))
		require.NoError(t, w.source.DetachQueue(t.Context(), "q", "in"))
		await(t, "deletion", func() bool { return fixture.Bounds(t, in, 1)[0] == 1 })
	})
}

func TestDeleteAfterWaitsForJobsOfRecreatedTopic(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		work(t, w.source.Log, "q", "in")
		require.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
		in := w.source.create("in", forever)
		fixture.Produce(t, w.source.Log, "in", 0, "0")
		w.start(deleteAfter(time.Minute))
		time.Sleep(5 * time.Minute)
		require.Equal(t, [2]leat.Offset{0, 1}, fixture.Bounds(t, in, 0))
		work(t, w.source.Log, "q", "in", nil)
		await(t, "deletion", func() bool { return fixture.Bounds(t, in, 0)[0] == 1 })
	})
}

func TestQueueThatKeepsTheDiskFullIsAnError(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.close()
		w.source.disk.SetCapacity(16 << 20)
		w.source.open()
		in := w.source.create("in", forever)
		work(t, w.source.Log, "q", "in")
		p, err := w.source.NewProducer()
		for err == nil {
			_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "in", Value: []byte(padded([]string{"0"}, 256<<10)[0])})
		}
		require.ErrorIs(t, err, leat.ErrDiskFull)
		m := w.start(deleteAfter(day))
		await(t, "the error", func() bool { return m.Status().Err() != nil })
		assert.ErrorIs(t, m.Status().Err(), leat.ErrDiskFull)
		assert.ErrorContains(t, m.Status().Err(), `queue "q"`)
		assert.Zero(t, fixture.Bounds(t, in, 0)[0])

		require.NoError(t, w.source.DeleteQueue(t.Context(), "q"))
		await(t, "free space", func() bool { return !w.source.Metrics().Storage.DiskFull && m.Status().Err() == nil })
	})
}

func TestDeleteAfterTakesNoFailureForAnEmptyQueue(t *testing.T) {
	for _, api := range []kmsg.Key{kmsg.ListGroups, kmsg.DescribeShareGroupOffsets} {
		t.Run(api.Name(), func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				in := w.source.create("in", forever)
				work(t, w.source.Log, "q", "in")
				w.source.add(0, "0")
				sprung := w.source.link.before(api, w.source.link.loseResponses)
				w.start(deleteAfter(time.Minute))
				select {
				case <-sprung:
				case <-time.After(5 * time.Minute):
				}
				time.Sleep(8 * time.Second)
				w.source.link.restore()
				time.Sleep(5 * time.Minute)
				assert.Equal(t, [2]leat.Offset{0, 1}, fixture.Bounds(t, in, 0))
			})
		})
	}
}

func TestDeleteAfterWaitsForJobsInCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, w := replicationtest.NewCluster(t, 3), &world{t: t, target: newSite(t), logs: new(logBuffer)}
		log := c.Node(1)
		in := fixture.CreateTopic(t, log, "in", forever)
		fixture.Produce(t, log, "in", 0, "0")
		work(t, log, "q", "in")
		cfg := w.config()
		cfg.DeleteAfter = time.Second
		m := run(t, mirror.Local(log), mirror.Local(w.target.Log), cfg)
		m.flush()
		time.Sleep(35 * time.Second)
		require.Zero(t, fixture.Bounds(t, in, 0)[0])
		require.NoError(t, m.Status().Err())
		work(t, log, "q", "in", nil)
		await(t, "deletion", func() bool { return fixture.Bounds(t, in, 0)[0] > 0 })
	})
}
