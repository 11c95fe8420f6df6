package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/bench"
)

// failover is a workload with one synchronous producer per partition, during which the leader of
// partition 0 is killed and restarted.
type failover struct {
	nodes, partitions int
	steady            time.Duration // wait before the kill and after recovery
}

func (l failover) name() string {
	return fmt.Sprintf("KafkaFailover%s/partitions=%d", nodesSuffix(l.nodes), l.partitions)
}

const (
	// failoverPartitions is enough for every node to lead some partitions.
	failoverPartitions = 12
	// progressAcks is the number of acknowledgements that show a partition is making progress.
	progressAcks = 10
	// failoverPoll is the polling interval for progress checks.
	failoverPoll = 20 * time.Millisecond
	// failoverTimeout is the timeout for a cluster to resume or to be fully in sync again.
	failoverTimeout = 90 * time.Second
)

// run runs the workload on one cluster. The result is the longest time that any partition's client
// went without an acknowledgement.
func (l failover) run(ctx context.Context, on *cluster, topic string, r *reporter) (err error) {
	admin, err := on.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := on.createTopic(ctx, admin, topic, int32(l.partitions)); err != nil {
		return err
	}
	if _, err := on.awaitInSync(ctx, admin, topic); err != nil {
		return err
	}
	writers, stop := make([]*writer, l.partitions), func() error { return nil }
	stop, err = on.write(ctx, topic, writers)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, stop())
		if err == nil {
			err = deleteTopic(ctx, admin, topic)
		}
	}()
	if err := on.awaitProgress(ctx, writers); err != nil {
		return err
	}
	if err := on.pause(ctx, l.steady); err != nil {
		return err
	}
	leader, err := on.awaitInSync(ctx, admin, topic)
	if err != nil {
		return err
	}
	for _, w := range writers {
		w.take()
	}
	if err := on.nodes[leader-1].kill(); err != nil {
		return err
	}
	if err := on.awaitProgress(ctx, writers); err != nil {
		return err
	}
	if err := on.pause(ctx, l.steady); err != nil {
		return err
	}
	longest := time.Duration(0)
	for _, w := range writers {
		longest = max(longest, w.take())
	}
	r.add(sample{bench: l.name(), system: on.system.name, value: float64(longest.Microseconds()) / 1e3, unit: "pause-ms"})
	if err := on.restart(); err != nil {
		return err
	}
	_, err = on.awaitInSync(ctx, admin, topic)
	return err
}

// awaitInSync waits until all replicas of the topic are in sync and returns the leader of partition 0.
func (c *cluster) awaitInSync(ctx context.Context, admin *kgo.Client, topic string) (leader int, err error) {
	for due := time.Now().Add(failoverTimeout); ; {
		req := kmsg.NewPtrMetadataRequest()
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, t)
		// Requests may fail while the node restarts.
		if resp, err := req.RequestWith(ctx, admin); err == nil && len(resp.Topics) == 1 && c.allInSync(&resp.Topics[0]) {
			for _, p := range resp.Topics[0].Partitions {
				if p.Partition == 0 {
					return int(p.Leader), nil
				}
			}
		}
		if time.Now().After(due) {
			return 0, fmt.Errorf("%s: the partitions of %s are not in sync on %d nodes after %v", c.system.name, topic, len(c.nodes), failoverTimeout)
		}
		if err := c.pause(ctx, failoverPoll); err != nil {
			return 0, err
		}
	}
}

func (c *cluster) allInSync(t *kmsg.MetadataResponseTopic) bool {
	if kerr.ErrorForCode(t.ErrorCode) != nil || len(t.Partitions) == 0 {
		return false
	}
	for i := range t.Partitions {
		p := &t.Partitions[i]
		if p.ErrorCode != 0 || len(p.ISR) != len(c.nodes) || p.Leader < 1 || int(p.Leader) > len(c.nodes) {
			return false
		}
	}
	return true
}

// awaitProgress waits until every writer has received progressAcks more acknowledgements.
func (c *cluster) awaitProgress(ctx context.Context, writers []*writer) error {
	due := time.Now().Add(failoverTimeout)
	for i, w := range writers {
		for from := w.count(); w.count() < from+progressAcks; {
			if time.Now().After(due) {
				return fmt.Errorf("%s: partition %d acknowledges nothing after %v", c.system.name, i, failoverTimeout)
			}
			if err := c.pause(ctx, failoverPoll); err != nil {
				return err
			}
		}
	}
	return nil
}

// write starts one writer per partition. stop stops the writers and returns their errors.
func (c *cluster) write(ctx context.Context, topic string, writers []*writer) (stop func() error, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	clients := make([]*kgo.Client, 0, len(writers))
	errs := make([]error, len(writers))
	stop = func() error {
		cancel()
		wg.Wait()
		for _, client := range clients {
			client.Close()
		}
		return errors.Join(errs...)
	}
	value := bench.NewValues(size1KiB.bytes).Next()
	for i := range writers {
		client, err := c.client(kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err != nil {
			return nil, errors.Join(err, stop())
		}
		clients = append(clients, client)
		w := &writer{last: time.Now()}
		writers[i] = w
		wg.Go(func() {
			for ctx.Err() == nil {
				err := client.ProduceSync(ctx, &kgo.Record{Value: value, Partition: int32(i)}).FirstErr()
				if err != nil && ctx.Err() == nil {
					errs[i] = fmt.Errorf("partition %d: %w", i, err)
					return
				}
				if err == nil {
					w.acked()
				}
			}
		})
	}
	return stop, nil
}

// writer tracks the acknowledgements of one partition.
type writer struct {
	mu      sync.Mutex
	acks    int
	last    time.Time     // time of the last acknowledgement, or of the start
	longest time.Duration // longest gap between acknowledgements
}

func (w *writer) acked() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.acks++
	w.longest = max(w.longest, now.Sub(w.last))
	w.last = now
}

func (w *writer) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acks
}

// take returns and resets the longest gap without an acknowledgement, including the current one.
func (w *writer) take() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest := max(w.longest, time.Since(w.last))
	w.longest = 0
	return longest
}
