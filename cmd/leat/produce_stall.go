package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// diagnosisTimeout bounds the search for the cause of a stall.
const diagnosisTimeout = 2 * time.Second

// stallError is returned when the brokers stop acknowledging records. kgo would retry some errors
// forever.
type stallError struct {
	topic   string
	limit   time.Duration
	pending int64
}

func (e *stallError) Error() string {
	return fmt.Sprintf("topic %q: no record was acknowledged for %v; %d pending records may or may not be stored", e.topic, e.limit, e.pending)
}

// stallLimit returns --timeout if it is set. The default is long enough for a broker to restart.
func (a *app) stallLimit() time.Duration {
	if a.client.flags != nil && a.client.flags.Changed("timeout") {
		return a.client.timeout
	}
	return max(a.client.timeout, deliveryTimeoutMin)
}

// sending counts a record that is handed to the client.
func (p *production) sending() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pending++; p.pending == 1 {
		p.progress = time.Now()
	}
}

// awaitStall returns a *stallError when records have been pending for limit without any outcome, or nil
// when ctx ends.
func (p *production) awaitStall(ctx context.Context, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		p.mu.Lock()
		pending, left := p.pending, limit-time.Since(p.progress)
		p.mu.Unlock()
		switch {
		case pending == 0:
			timer.Reset(limit)
		case left > 0:
			timer.Reset(left)
		default:
			return &stallError{p.topic, limit, pending}
		}
	}
}

// withFullDisks adds to err the nearly full disks that the brokers report for a topic's replicas.
// kgo does not pass on the message of an error that it retries.
func withFullDisks(ctx context.Context, client *kgo.Client, topic string, partitions int, err error) error {
	ctx, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: topic}}
	for n := range int32(partitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, n)
	}
	for _, shard := range client.RequestSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		if !ok || shard.Err != nil {
			continue
		}
		for _, d := range resp.Dirs {
			if d.TotalBytes > 0 && d.UsableBytes >= 0 && d.UsableBytes < min(d.TotalBytes/8, 1<<30) {
				err = fmt.Errorf("%w; the disk of broker %d is nearly full: %q has %d of %d bytes free",
					err, shard.Meta.NodeID, d.Dir, d.UsableBytes, d.TotalBytes)
			}
		}
	}
	return err
}
