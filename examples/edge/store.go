package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
)

const storeTopic = "sales"

// runStore sells until stdin ends, while a mirror forwards the sales to the hub.
func runStore(ctx context.Context, dir, hub string) (err error) {
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	// Retention could delete sales during a long outage. DeleteAfter deletes them a day after the hub got them.
	_, err = log.CreateTopic(ctx, storeTopic, leat.TopicConfig{Retention: leat.Forever})
	if err != nil && !errors.Is(err, leat.ErrTopicExists) {
		return err
	}
	m, err := mirror.New(mirror.Local(log), mirror.Remote(kgo.SeedBrokers(hub)), mirror.Config{
		Name:        "store-17", // different on each device, also if they start from one image
		Topics:      map[string]string{storeTopic: hubTopic},
		ExactlyOnce: true,
		DeleteAfter: 24 * time.Hour,
		Logger:      slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})), // outages are warnings
	})
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	ran := make(chan error, 1)
	go func() { ran <- m.Run(running) }()
	defer func() { stop(); err = errors.Join(err, <-ran) }()

	if err := sell(ctx, log); err != nil {
		return err
	}
	if err := m.Flush(ctx); err != nil {
		return err
	}
	status := m.Status()
	fmt.Fprintf(os.Stderr, "store: copied %d sales since the restart; the lag is %d\n", status.Records, status.Lag())
	return status.Err()
}

// sell stores each line of stdin as a sale, and prints it as a receipt once it is durable. It never
// waits for the hub.
func sell(ctx context.Context, log *leat.Log) (err error) {
	p, err := log.NewProducer()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if _, err := p.ProduceSync(ctx, leat.Record{Topic: storeTopic, Value: []byte(lines.Text())}); err != nil {
			return err
		}
		fmt.Println(lines.Text())
	}
	return lines.Err()
}
