package cluster_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestNewQueueServesAvailablePartitions(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		const partitions = 70 // more than are attached at a time
		c := newCluster(t, 3, leattest.WithConfig(fewShards(3)))
		l := c.Node(1)
		createQueue(ctx, t, l, leat.TopicConfig{Partitions: partitions, ReplicationFactor: 1})
		require.NoError(t, l.AlterQueue(ctx, "latest", func(c *leat.QueueConfig) { c.Start = "latest" }))
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		var old []leat.Record
		var up, down []int32
		for n := range int32(partitions) {
			if old = append(old, leat.Record{Topic: "t", Partition: n}); c.Leader("t", n) == 3 {
				down = append(down, n)
			} else {
				up = append(up, n)
			}
		}
		_, err = p.ProduceSync(ctx, old...)
		require.NoError(t, err)
		c.Kill(3)
		time.Sleep(3 * time.Second)

		working, stop := context.WithCancel(ctx)
		defer stop()
		var ran atomic.Int64
		done := make(chan error, 1)
		go func() {
			done <- l.Work(working, "q", []string{"t"}, func(context.Context, *leat.Job) error { ran.Add(1); return nil })
		}()
		early := make(chan int64, 1)
		time.AfterFunc(8*time.Second, func() { early <- ran.Load() }) // the first probe may precede the state, and the second follows after 6 s
		w, err := l.NewWorker(ctx, "latest", []string{"t"})
		require.NoError(t, err)
		require.EqualValues(t, len(up), <-early)
		takeNew := func(partition int32) {
			_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: partition, Value: []byte("new")})
			require.NoError(t, errors.Join(err, w.Finish(ctx, nil, takeJobs(ctx, t, w, "new")...)))
		}
		takeNew(up[len(up)-1])

		c.Start(3)
		require.Eventually(t, func() bool { return ran.Load() == partitions+1 }, time.Minute, 100*time.Millisecond)
		time.Sleep(2 * time.Second)
		takeNew(down[0])
		stop()
		require.ErrorIs(t, <-done, context.Canceled)
	})
}
