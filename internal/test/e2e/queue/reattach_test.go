package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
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

// requireKept checks that retention waits for a new job in a partition of "t", and removes it once it is canceled.
func (x *queueTest) requireKept(partition int32) {
	x.Helper()
	require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.Retention = time.Second }))
	fixture.Produce(x, x.l, "t", partition, "job")
	time.Sleep(2 * time.Second)
	logStart := func() leat.Offset {
		topic := fixture.Topic(x, x.otherLog(), "t")
		require.NoError(x, fixture.OnlyError(topic.ApplyRetention(x.ctx)))
		return fixture.Bounds(x, topic, partition)[0]
	}
	require.Zero(x, logStart())
	require.Equal(x, byState{leat.JobReady: 1}, x.changed(x.l.CancelJobs(x.ctx, "q", leat.JobSelection{All: true})))
	require.Positive(x, logStart())
}

func TestRetentionWaitsForJobsOfAddedPartition(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		require.NoError(x, x.worker("q", "t").Close())
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		x.requireKept(1)
	})
}

// unalterableShare cannot create a queue's state.
type unalterableShare struct{ sharetype.Leader }

func (unalterableShare) Alter(context.Context, sharetype.Change) error {
	return errors.New("no leader")
}

// failAttaching makes the topic "other" the only one that can be attached.
func (x *queueTest) failAttaching() {
	fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
	other := fixture.StoredPartition(x, x.l, "other", 0).ID()
	x.engine.setWrap(func(p engine.Partition, leader sharetype.Leader) sharetype.Leader {
		if p.ID() == other {
			return leader
		}
		return unalterableShare{leader}
	})
}

func TestAttachingAnotherTopicDoesNotEndTheRetries(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.worker("q", "t").Close())
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		x.failAttaching()
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.settle()
		require.NoError(x, x.worker("q", "other").Close())
		x.engine.setWrap(nil)
		x.requireKept(0)
	})
}

type lateGroups struct{ engine.Groups }

func (g lateGroups) AttachShareTopics(ctx context.Context, group string, topics []string) error {
	time.Sleep(time.Second)
	return g.Groups.AttachShareTopics(ctx, group, topics)
}

func TestLateAttachmentUndoesNoRemoval(t *testing.T) {
	for name, remove := range map[string]func(*queueTest) error{
		"detach": func(x *queueTest) error { return x.l.DetachQueue(x.ctx, "q", "t") },
		"delete": func(x *queueTest) error { return x.l.DeleteQueue(x.ctx, "q") },
		"group":  func(x *queueTest) error { return x.l.DeleteGroup(x.ctx, "q") },
	} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, nil, func(x *queueTest) {
				require.NoError(x, x.worker("q", "t").Close())
				require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
				x.settle()
				x.engine.late.Store(true)
				fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
				x.settle()
				require.NoError(x, remove(x))
				time.Sleep(2 * time.Second)
				left, err := fixture.Store(x.l).ShareGroups(fixture.StoredPartition(x, x.l, "t", 0).ID())
				require.NoError(x, err)
				require.Empty(x, left)
			})
		})
	}
}

func TestLateAttachmentSkipsNoJob(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.Start = "latest" }, func(x *queueTest) {
		x.produce(jobRecord("before the queue"))
		require.NoError(x, x.worker("q", "t").Close())
		require.Zero(x, x.counts())
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		x.failAttaching()
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.produce(jobRecord("job"))
		x.engine.setWrap(nil)
		time.Sleep(time.Second)
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}

func TestFailingAttachmentBlocksNoOtherDetachment(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.worker("q", "t").Close())
		x.failAttaching()
		require.NoError(x, x.worker("q", "other").Close())
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		require.NoError(x, x.l.DetachQueue(x.ctx, "q", "other"))
	})
}

func TestHungAttachmentDelaysNoOtherQueue(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		require.NoError(x, x.worker("hung", "other").Close())
		require.NoError(x, x.worker("q", "t").Close())
		x.engine.hangs.Store(true)
		require.NoError(x, x.l.AddPartitions(x.ctx, "other", 2))
		x.settle()
		x.engine.hangs.Store(false)
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.produce(jobRecord("job"))
		time.Sleep(time.Second)
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}

func TestCountsIncludeTopicThatAwaitsAttachment(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		require.NoError(x, x.worker("q", "other").Close())
		require.NoError(x, x.worker("q", "t").Close())
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		x.settle()
		x.engine.late.Store(true)
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.settle()
		x.produce(jobRecord("job"))
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}

func TestRecreatedTopicRevivesNoGroup(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		require.NoError(x, x.worker("q", "t").Close())
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		require.NoError(x, x.l.DeleteGroup(x.ctx, "q"))
		topic := fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{Retention: time.Second})
		x.produce(jobRecord("job"))
		time.Sleep(2 * time.Second)
		require.NoError(x, fixture.OnlyError(topic.ApplyRetention(x.ctx)))
		require.Positive(x, fixture.Bounds(x, topic, 0)[0])
		require.ErrorIs(x, fixture.OnlyError(x.l.DescribeGroup(x.ctx, "q")), leat.ErrUnknownGroup)
	})
}

func TestRetentionWaitsForFailingAttachment(t *testing.T) {
	for name, partition := range map[string]int32{"recreated": 0, "added": 1} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, nil, func(x *queueTest) {
				require.NoError(x, x.worker("q", "t").Close())
				x.failAttaching()
				if name == "recreated" {
					require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
					fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
				} else {
					require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
				}
				require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.Retention = time.Second }))
				fixture.Produce(x, x.l, "t", partition, "job")
				time.Sleep(2 * time.Second)
				topic := fixture.Topic(x, x.l, "t")
				for _, keep := range []bool{true, false} {
					require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.Keep = keep }))
					require.NoError(x, fixture.OnlyError(topic.ApplyRetention(x.ctx)))
					require.Equal(x, keep, fixture.Bounds(x, topic, partition)[0] == 0)
				}
			})
		})
	}
}

func TestDetachAtOldCoordinatorReleasesRetention(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.Retention = time.Second }))
		require.NoError(x, x.worker("q", "t").Close())
		x.produce(jobRecord("job"))
		x.engine.old.Store(true)
		require.NoError(x, x.l.DetachQueue(x.ctx, "q", "t"))
		time.Sleep(2 * time.Second)
		topic := fixture.Topic(x, x.l, "t")
		require.NoError(x, fixture.OnlyError(topic.ApplyRetention(x.ctx)))
		require.Positive(x, fixture.Bounds(x, topic, 0)[0])
	})
}
