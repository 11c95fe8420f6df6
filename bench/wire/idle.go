package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// idleLoad is a workload of idle group members, which stay connected, wait for records and send
// heartbeats.
type idleLoad struct {
	consumers, groups int
	settle, window    time.Duration
}

const (
	// idlePartitions is enough for every member of a group to be assigned a partition.
	idlePartitions = 12
	// joinBatch is the number of consumers started at a time.
	joinBatch = 50
)

func (l idleLoad) name() string {
	return fmt.Sprintf("KafkaIdle/consumers=%d/groups=%d", l.consumers, l.groups)
}

// run measures the consumers' CPU and memory cost on an otherwise idle broker.
func (l idleLoad) run(ctx context.Context, w *workspace, s system, r *reporter) (err error) {
	c, err := w.launch(ctx, s, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.stop()) }()
	if _, err := c.firstAck(ctx, true); err != nil {
		return err
	}
	admin, err := c.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := c.createTopic(ctx, admin, "idle", idlePartitions); err != nil {
		return err
	}
	if err := c.pause(ctx, l.settle); err != nil {
		return err
	}
	before, err := c.residentMiB()
	if err != nil {
		return err
	}
	assigned := make([]atomic.Int64, l.groups)
	clients := make([]*kgo.Client, l.consumers)
	var wg sync.WaitGroup
	defer func() {
		for _, client := range clients {
			if client != nil {
				wg.Go(client.CloseAllowingRebalance)
			}
		}
		wg.Wait()
	}()
	for i := range clients {
		group := i % l.groups
		count := func(sign int64) func(context.Context, *kgo.Client, map[string][]int32) {
			return func(_ context.Context, _ *kgo.Client, of map[string][]int32) {
				for _, partitions := range of {
					assigned[group].Add(sign * int64(len(partitions)))
				}
			}
		}
		clients[i], err = c.client(kgo.ConsumerGroup(fmt.Sprintf("idle-%d", group)), kgo.ConsumeTopics("idle"),
			kgo.OnPartitionsAssigned(count(1)), kgo.OnPartitionsRevoked(count(-1)), kgo.OnPartitionsLost(count(-1)))
		if err != nil {
			return err
		}
		if i%joinBatch == joinBatch-1 {
			if err := c.pause(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
	}
	for stable := 0; stable < int(l.settle/time.Second)+1; stable++ { // consecutive seconds with all partitions assigned
		for g := range assigned {
			if assigned[g].Load() != idlePartitions {
				stable = 0
			}
		}
		if err := c.pause(ctx, time.Second); err != nil {
			return err
		}
	}
	cpuBefore, err := c.cpuTime()
	if err != nil {
		return err
	}
	start := time.Now()
	if err := c.pause(ctx, l.window); err != nil {
		return err
	}
	cpuAfter, err := c.cpuTime()
	if err != nil {
		return err
	}
	took := time.Since(start)
	memory, err := c.residentMiB()
	r.add(sample{bench: l.name(), system: s.name, unit: "core-%", value: 100 * (cpuAfter - cpuBefore).Seconds() / took.Seconds()})
	r.add(sample{bench: l.name(), system: s.name, unit: "KiB/consumer", value: (memory - before) * 1024 / float64(l.consumers)})
	return err
}
