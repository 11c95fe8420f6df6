package main

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// startTopic receives the records that measure startup time.
const startTopic = "start"

// measureStartup measures the time from process start to the first acknowledged record: first on an empty
// directory, including topic creation, then after a restart on the same directory.
func measureStartup(ctx context.Context, w *workspace, s system, r *reporter) error {
	c, err := w.launch(ctx, s, 1)
	if err != nil {
		return err
	}
	fresh, err := c.firstAck(ctx, true)
	if err = errors.Join(err, c.stop()); err != nil {
		return err
	}
	if err := c.restart(); err != nil {
		return err
	}
	existing, err := c.firstAck(ctx, false)
	if err = errors.Join(err, c.stop()); err != nil {
		return err
	}
	r.add(sample{bench: "KafkaStart/dir=fresh", system: s.name, value: fresh.Seconds() * 1e3, unit: "ms"})
	r.add(sample{bench: "KafkaStart/dir=existing", system: s.name, value: existing.Seconds() * 1e3, unit: "ms"})
	return nil
}

// firstAck retries until a record is acknowledged and returns the time since the first broker's
// process started.
func (c *cluster) firstAck(ctx context.Context, create bool) (time.Duration, error) {
	if err := c.awaitListening(ctx); err != nil {
		return 0, err
	}
	client, err := c.client(kgo.DefaultProduceTopic(startTopic), kgo.ProducerLinger(0))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	for create {
		if err := c.createTopic(ctx, client, startTopic, partitions); err == nil {
			break
		}
		if err := c.pause(ctx, 5*time.Millisecond); err != nil {
			return 0, err
		}
	}
	for {
		if client.ProduceSync(ctx, &kgo.Record{Value: []byte("first")}).FirstErr() == nil {
			return time.Since(c.nodes[0].started), nil
		}
		if err := c.pause(ctx, 5*time.Millisecond); err != nil {
			return 0, err
		}
	}
}
