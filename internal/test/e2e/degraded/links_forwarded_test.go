package degraded

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// afterElection is how long a call may take once all shards have new leaders. It includes the second for which a metadata
// change waits for a silent node. An election usually takes a second, and a call that waits for the old leader at least five.
const afterElection = 2500 * time.Millisecond

// Each node is isolated once, so that every call loses its partition leader, its coordinator or the controller.
func TestForwardedCallsFollowAnElection(t *testing.T) {
	for isolated := 1; isolated <= 3; isolated++ {
		t.Run(fmt.Sprint("node ", isolated), func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				caller := isolated%3 + 1
				calls := forwardedCalls(t, c, c.Node(caller))
				for name, call := range calls { // creates the internal topics, and opens the connections
					require.NoError(t, call(c.ctx), name)
				}
				c.roles("rows")
				c.Isolate(isolated)
				ctx, cancel := context.WithCancel(c.ctx)
				defer cancel()
				var all sync.WaitGroup
				for name, call := range calls {
					all.Go(func() {
						assert.NoError(t, call(ctx), name)
						assert.NoError(t, ctx.Err(), "%s returned too late", name)
					})
				}
				began := time.Now()
				awaitsLeader := func(s leat.ShardInfo) bool { return s.Leader == 0 || s.Leader == uint64(isolated) }
				for slices.ContainsFunc(c.info(caller).Shards, awaitsLeader) { // split votes are a matter of chance
					time.Sleep(50 * time.Millisecond)
				}
				t.Log("the elections took", time.Since(began))
				time.Sleep(afterElection)
				cancel()
				all.Wait()
			})
		})
	}
}

// forwardedCalls returns the calls of l that need a leader, by name. They may run twice, and concurrently with each other.
func forwardedCalls(t *testing.T, c *linkedCluster, l *leat.Log) map[string]func(context.Context) error {
	c.create("events", leat.TopicConfig{})
	c.create("far", leat.TopicConfig{Spread: true})
	for _, name := range []string{"altered", "jobs", "backlog"} {
		c.create(name, leat.TopicConfig{})
	}
	events, err := l.Topic(c.ctx, "events")
	require.NoError(t, err)
	partition, err := events.Partition(0)
	require.NoError(t, err)
	rows, err := l.Table(c.ctx, "rows")
	require.NoError(t, err)
	producer, err := l.NewProducer()
	require.NoError(t, err)
	consumer, err := l.NewConsumer()
	require.NoError(t, err)
	tp := leat.TopicPartition{Topic: "events"}
	require.NoError(t, consumer.AddPartitions(leat.Earliest, tp))
	member, err := l.JoinGroup(c.ctx, "readers", []string{"events"})
	require.NoError(t, err)
	worker, err := l.NewWorker(c.ctx, "workers", []string{"jobs"})
	require.NoError(t, err)
	idle, err := l.NewWorker(c.ctx, "idle", []string{"backlog"})
	require.NoError(t, err)
	require.NoError(t, idle.Close())
	_, err = producer.ProduceSync(c.ctx, leat.Record{Topic: "events"}, leat.Record{Topic: "jobs"}, leat.Record{Topic: "jobs"}, leat.Record{Topic: "backlog"})
	require.NoError(t, err)
	_, err = member.Poll(c.ctx, 1) // waits for the assignment
	require.NoError(t, err)
	offsets := map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 1}}
	require.NoError(t, l.SetGroupOffsets(c.ctx, "stored", offsets))

	return map[string]func(context.Context) error{
		// To a partition leader.
		"ProduceSync": func(ctx context.Context) error {
			return errorOf(producer.ProduceSync(ctx, leat.Record{Topic: "events"}))
		},
		"SeekToEnd":     func(context.Context) error { return consumer.SeekToEnd(tp) },
		"DeleteRecords": func(ctx context.Context) error { return partition.DeleteRecords(ctx, 1) },
		"OffsetForTime": func(ctx context.Context) error {
			_, _, err := partition.OffsetForTime(ctx, time.Now())
			return err
		},
		"ApplyRetention": func(ctx context.Context) error { return errorOf(events.ApplyRetention(ctx)) },
		"Get": func(ctx context.Context) error {
			_, _, err := rows.Get(ctx, []byte("k"))
			return err
		},
		"View": func(ctx context.Context) error {
			return l.View(ctx, func(tx *leat.Tx) error {
				_, _, err := tx.Get(rows, []byte("k"))
				return err
			})
		},
		"Update in one phase":  func(ctx context.Context) error { return increment(ctx, l, "one") },
		"Update in two phases": func(ctx context.Context) error { return increment(ctx, l, "two", leat.Record{Topic: "far"}) },
		"Take and Finish": func(ctx context.Context) error {
			jobs, err := worker.Take(ctx, 1)
			return errors.Join(err, worker.Finish(ctx, nil, jobs...))
		},
		"Jobs": func(ctx context.Context) error {
			_, _, err := l.Jobs(ctx, "idle", leat.JobQuery{})
			return err
		},

		// To a group coordinator.
		"CommitOffsets": func(ctx context.Context) error { return member.CommitOffsets(ctx, offsets) },
		"Committed":     func(ctx context.Context) error { return errorOf(member.Committed(ctx, tp)) },
		"Groups":        func(ctx context.Context) error { return errorOf(l.Groups(ctx)) },
		"DescribeGroup": func(ctx context.Context) error { return errorOf(l.DescribeGroup(ctx, "readers")) },
		"GroupOffsets":  func(ctx context.Context) error { return errorOf(l.GroupOffsets(ctx, "stored")) },
		"GroupLag":      func(ctx context.Context) error { return errorOf(l.GroupLag(ctx, "stored")) },
		"ResetGroupOffsets": func(ctx context.Context) error {
			return errorOf(l.ResetGroupOffsets(ctx, "stored", leat.Latest, "events"))
		},
		"DeleteGroupOffsets": func(ctx context.Context) error {
			return errors.Join(l.SetGroupOffsets(ctx, "emptied", offsets), l.DeleteGroupOffsets(ctx, "emptied", tp))
		},
		"DeleteGroup": func(ctx context.Context) error {
			return errors.Join(l.SetGroupOffsets(ctx, "deleted", offsets), l.DeleteGroup(ctx, "deleted"))
		},

		// To the controller.
		"AlterTopic": func(ctx context.Context) error {
			return l.AlterTopic(ctx, "altered", func(cfg *leat.TopicConfig) { cfg.Retention += time.Hour })
		},
	}
}

func errorOf[T any](_ T, err error) error { return err }
