package bench

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/leatlog/leat"
)

// leatLinger is the producer's linger for the Throughput goal. It has little effect, because the
// next batch fills while the previous one is fsynced.
const leatLinger = time.Millisecond

// leatLog is a standalone Log with default settings: idempotent producers, no compression, and an
// fsync before every acknowledgement.
func leatLog() System {
	return System{
		Name:        "leat",
		Persistent:  true,
		Partitioned: true,
		Tails:       true,
		Open:        func(ctx context.Context, cfg Config) (Instance, error) { return openLeat(ctx, cfg, leat.AcksAll) },
	}
}

// leatAcksLeader is leatLog with producers that are acknowledged before the fsync of the write-ahead log.
func leatAcksLeader() System {
	s := leatLog()
	s.Name = "leat-acks1"
	s.Open = func(ctx context.Context, cfg Config) (Instance, error) { return openLeat(ctx, cfg, leat.AcksLeader) }
	return s
}

type leatInstance struct {
	log  *leat.Log
	acks leat.Acks
}

func openLeat(ctx context.Context, cfg Config, acks leat.Acks) (Instance, error) {
	c := leat.Config{Dir: cfg.Dir}
	if cfg.Key != nil {
		c.Encryption = leat.Keys(cfg.Key)
	}
	log, err := leat.Open(ctx, c)
	if err != nil {
		return nil, err
	}
	_, err = log.CreateTopic(ctx, Topic, leat.TopicConfig{Partitions: cfg.Partitions})
	if err != nil && !errors.Is(err, leat.ErrTopicExists) {
		return nil, errors.Join(err, log.Close())
	}
	return leatInstance{log, acks}, nil
}

func (in leatInstance) NewProducer(_ context.Context, goal Goal) (Producer, error) {
	opts := []leat.ProducerOption{leat.WithAcks(in.acks)}
	if goal == Throughput {
		opts = append(opts, leat.WithLinger(leatLinger))
	}
	p, err := in.log.NewProducer(opts...)
	if err != nil {
		return nil, err
	}
	return leatProducer{p}, nil
}

func (in leatInstance) NewSyncProducer(context.Context, int) (SyncProducer, error) {
	p, err := in.log.NewProducer(leat.WithAcks(in.acks))
	if err != nil {
		return nil, err
	}
	return leatSyncProducer{p}, nil
}

func (in leatInstance) NewConsumer(context.Context) (Consumer, error) {
	// Reuse is safe, because records are visited before the next Poll.
	c, err := in.log.NewConsumer(leat.Assign(Topic), leat.WithRecordReuse())
	if err != nil {
		return nil, err
	}
	return leatConsumer{c}, nil
}

func (in leatInstance) Close() error { return in.log.Close() }

// leatProducer passes no callback, so Flush returns the first failure.
type leatProducer struct{ producer *leat.Producer }

func (p leatProducer) Send(ctx context.Context, key, value []byte) error {
	p.producer.Produce(ctx, leat.Record{
		Topic: Topic,
		Key:   key,
		Value: value,
	}, nil)
	return nil
}

func (p leatProducer) Flush(ctx context.Context) error { return p.producer.Flush(ctx) }
func (p leatProducer) Close() error                    { return p.producer.Close() }

// leatSyncProducer shares one producer among the writers.
type leatSyncProducer struct{ producer *leat.Producer }

func (p leatSyncProducer) SendSync(ctx context.Context, _ int, value []byte) error {
	_, err := p.producer.ProduceSync(ctx, leat.Record{
		Topic: Topic,
		Value: value,
	})
	return err
}

func (p leatSyncProducer) Close() error { return p.producer.Close() }

// leatConsumer polls with the default limits. It does not prefetch, so Pause has nothing to
// discard.
type leatConsumer struct{ consumer *leat.Consumer }

func (c leatConsumer) Poll(ctx context.Context, visit func([]byte)) (int, error) {
	records, err := c.consumer.Poll(ctx, 0)
	if err != nil {
		return 0, err
	}
	for i := range records {
		visit(records[i].Value)
	}
	return len(records), nil
}

func (c leatConsumer) Pause(context.Context) error  { return c.consumer.Pause() }
func (c leatConsumer) Resume(context.Context) error { return c.consumer.Resume() }
func (c leatConsumer) Close() error                 { return c.consumer.Close() }

// values yields record values from the consumer's iterator and stops after the first error.
func (c leatConsumer) values(ctx context.Context) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for r, err := range c.consumer.Records(ctx) {
			if !yield(r.Value, err) || err != nil {
				return
			}
		}
	}
}
