package main

import (
	"context"
	"errors"
	"log/slog"
	"os"

	embedded "github.com/leatlog/leat"
	"github.com/leatlog/leat/bench"
)

// backlogTopic is the topic of a backlog.
const backlogTopic = "backlog"

// backlog is an embedded Log with records to copy.
type backlog struct {
	log                 *embedded.Log
	partitions, records int
}

// withBacklog fills a Log and reopens it, so that none of its records is in the heap. It is removed after f.
func (l *mirrorLoad) withBacklog(ctx context.Context, partitions, records int, f func(*backlog) error) (err error) {
	cfg := embedded.Config{Logger: warnings()}
	cfg.Groups.InitialRebalanceDelay = -1 // no delay, which shortens only the part that is not timed
	cfg.Dir, err = os.MkdirTemp(l.on.workspace.data, "backlog-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(cfg.Dir)) }()
	b := &backlog{partitions: partitions, records: records}
	for _, step := range []func(*backlog) error{func(b *backlog) error { return b.fill(ctx) }, f} {
		b.log, err = embedded.Open(ctx, cfg)
		if err != nil {
			return err
		}
		if err := errors.Join(step(b), b.log.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (b *backlog) fill(ctx context.Context) error {
	if _, err := b.log.CreateTopic(ctx, backlogTopic, embedded.TopicConfig{Partitions: b.partitions}); err != nil {
		return err
	}
	p, err := b.log.NewProducer()
	if err != nil {
		return err
	}
	values := bench.NewValues(size1KiB.bytes)
	for i := 0; i < b.records && ctx.Err() == nil; i++ {
		p.Produce(ctx, embedded.Record{Topic: backlogTopic, Value: values.Next()}, nil)
	}
	return errors.Join(p.Flush(ctx), p.Close())
}

func warnings() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
