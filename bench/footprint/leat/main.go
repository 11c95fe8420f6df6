// Leat is the footprint program that embeds leat.
package main

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/bench/footprint/load"
)

const topicName = "t"

func main() { load.Main(load.System{Open: open}) }

type log struct {
	*leat.Log
	o        load.Options
	topic    *leat.Topic
	producer *leat.Producer
}

func open(ctx context.Context, o load.Options) (load.Log, error) {
	cfg, topic := leat.Config{Dir: o.Dir, MemoryBudget: o.Budget, CompactionBytesPerSecond: -1}, leat.TopicConfig{Partitions: 1}
	if o.Bucket != "" {
		cfg.Remote = &leat.RemoteConfig{Bucket: leat.DirBucket(o.Bucket)}
	}
	if o.Compacted {
		topic.CleanupPolicy = leat.Compact
	}
	opened, err := leat.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	l := &log{Log: opened, o: o}
	l.topic, err = openTopic(ctx, opened, topic)
	if err == nil {
		l.producer, err = l.NewProducer()
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func (l *log) Produce(ctx context.Context, records load.Records) error {
	r := leat.Record{Topic: topicName}
	if records.Delayed {
		r.Headers = []leat.Header{leat.NotBefore(time.Now().Add(24 * time.Hour))}
	}
	for i := range records.Count {
		r.Value = records.Value(i)
		if records.Keys > 0 {
			r.Key = strconv.AppendInt(r.Key[:0], int64(i%records.Keys), 10)
		}
		if !records.Sync {
			l.producer.Produce(ctx, r, nil)
		} else if _, err := l.producer.ProduceSync(ctx, r); err != nil {
			return err
		}
	}
	err := l.producer.Flush(ctx)
	if err == nil && l.o.Compacted {
		_, err = l.topic.Compact(ctx)
	}
	if err == nil && l.o.Bucket != "" {
		err = l.WaitBackup(ctx)
	}
	return err
}

func (l *log) Consume(ctx context.Context, n int) error {
	c, err := l.NewConsumer(leat.Assign(topicName))
	if err != nil {
		return err
	}
	for n > 0 && err == nil {
		var records []leat.Record
		records, err = c.Poll(ctx, 0)
		n -= len(records)
	}
	return errors.Join(err, c.Close())
}

func (l *log) Work(ctx context.Context, n int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var started atomic.Int64
	err := l.Log.Work(ctx, "workers", []string{topicName}, func(context.Context, *leat.Job) error {
		if started.Add(1) == int64(n) {
			cancel() // Work waits for the running jobs, and stores their outcomes
		}
		return nil
	}, leat.WithWorkers(64))
	if err == context.Canceled {
		return nil
	}
	return err
}

func openTopic(ctx context.Context, l *leat.Log, cfg leat.TopicConfig) (*leat.Topic, error) {
	t, err := l.CreateTopic(ctx, topicName, cfg)
	if errors.Is(err, leat.ErrTopicExists) {
		return l.Topic(ctx, topicName)
	}
	return t, err
}
