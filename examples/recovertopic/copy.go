package main

import (
	"context"
	"errors"
	"iter"

	"github.com/leatlog/leat"
)

const (
	// These are the highest TopicConfig.MaxMessageBytes of a standalone Log and of a cluster.
	messageBytesMax, clusterMessageBytesMax = 256 << 20, 16<<20 - 4<<10
	// write waits for an acknowledgement after this many records or bytes.
	chunkRecords, chunkBytes = 10_000, 8 << 20
)

// createAcceptingAll creates a topic with cfg, changed so that it stores every copied record with its timestamp, and expires none.
// The size limit is raised because a record may have met it only in compressed form.
func createAcceptingAll(ctx context.Context, log *leat.Log, topic string, cfg leat.TopicConfig) error {
	cfg.Retention, cfg.RetentionBytes = leat.Forever, leat.Unlimited
	cfg.MaxMessageBytes, cfg.TimestampType = messageBytesMax, leat.CreateTime
	cfg.MessageTimestampBeforeMax, cfg.MessageTimestampAfterMax = leat.Forever, leat.Forever
	_, err := log.CreateTopic(ctx, topic, cfg)
	if errors.Is(err, leat.ErrInvalidConfig) { // the Log may be a cluster
		cfg.MaxMessageBytes = clusterMessageBytesMax
		_, err = log.CreateTopic(ctx, topic, cfg)
	}
	return err
}

// read yields the committed records of a topic.
func read(ctx context.Context, log *leat.Log, topic string) iter.Seq2[leat.Record, error] {
	return func(yield func(leat.Record, error) bool) {
		c, err := log.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
		if err != nil {
			yield(leat.Record{}, err)
			return
		}
		defer c.Close()
		c.RecordsToEnd(ctx)(yield)
	}
}

func each(records []leat.Record) iter.Seq2[leat.Record, error] {
	return func(yield func(leat.Record, error) bool) {
		for _, r := range records {
			if !yield(r, nil) {
				return
			}
		}
	}
}

// write produces records to a topic in order, and returns their number. If stored is not nil, it gets each record and its new offset.
func write(ctx context.Context, log *leat.Log, topic string, partitioner leat.Partitioner, records iter.Seq2[leat.Record, error],
	stored func(leat.Record, leat.Offset)) (n int, err error) {
	p, err := log.NewProducer(leat.WithPartitioner(partitioner), leat.WithBufferBytes(2*messageBytesMax))
	if err != nil {
		return 0, err
	}
	defer p.Close()
	var chunk []leat.Record
	var size int
	flush := func() error {
		results, err := p.ProduceSync(ctx, chunk...)
		if err != nil {
			return err
		}
		for i := 0; stored != nil && i < len(chunk); i++ {
			stored(chunk[i], results[i].Offset)
		}
		n += len(chunk)
		chunk, size = chunk[:0], 0
		return nil
	}
	for r, err := range records {
		if err != nil {
			return n, err
		}
		r.Topic = topic
		chunk = append(chunk, r)
		size += len(r.Key) + len(r.Value)
		if len(chunk) >= chunkRecords || size >= chunkBytes {
			if err := flush(); err != nil {
				return n, err
			}
		}
	}
	err = flush()
	return n, err
}
