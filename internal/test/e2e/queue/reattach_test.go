package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestSelectionCoversRecreatedTopic(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		require.NoError(x, x.worker("q", "other").Close())
		require.NoError(x, x.worker("q", "t").Close())
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.produce(wrongJob, jobRecord("later", leat.NotBefore(time.Now().Add(fixture.Day))))
		require.Equal(x, byState{leat.JobReady: 1}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{Key: wrongKey})))
		require.Equal(x, byState{leat.JobScheduled: 1}, x.changed(x.l.RunJobs(x.ctx, "q", leat.JobSelection{All: true})))
		x.take(x.worker("q", "t"), "later")
	})
}

func TestRetentionWaitsForJobsOfRecreatedTopic(t *testing.T) {
	detach := func(x *queueTest) { require.NoError(x, x.l.DetachQueue(x.ctx, "q", "t")) }
	nothing := func(*queueTest) {}
	for name, c := range map[string]struct {
		before, between func(*queueTest)
		logStart        leat.Offset
	}{
		"restarted":        {nothing, (*queueTest).restart, 0},
		"detached before":  {detach, nothing, 1},
		"detached between": {nothing, detach, 1},
		"queue recreated": {nothing, func(x *queueTest) {
			require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
			require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(*leat.QueueConfig) {}))
		}, 1},
		"after many deleted topics": {func(x *queueTest) {
			detach(x)
			for i := range 256 {
				fixture.CreateTopic(x, x.l, fmt.Sprint(i), leat.TopicConfig{})
				require.NoError(x, x.worker("q", fmt.Sprint(i)).Close())
				require.NoError(x, x.l.DeleteTopic(x.ctx, fmt.Sprint(i)))
			}
			require.NoError(x, x.worker("q", "t").Close())
		}, nothing, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, nil, func(x *queueTest) {
				require.NoError(x, x.worker("q", "t").Close())
				c.before(x)
				require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
				c.between(x)
				topic := fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{Retention: time.Second})
				x.produce(jobRecord("job"))
				time.Sleep(2 * time.Second)
				require.NoError(x, fixture.OnlyError(topic.ApplyRetention(x.ctx)))
				require.Equal(x, c.logStart, fixture.Bounds(x, topic, 0)[0])
			})
		})
	}
}
