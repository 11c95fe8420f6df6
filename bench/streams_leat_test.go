package bench

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
)

const (
	// leatLoadEvents is the number of events in a transaction of the fill, and leatLoaders the number of concurrent transactions.
	// Together they stay below 128 KiB. A larger commit would go to the value log, which single appends do not use, and
	// which is not compressed.
	leatLoadEvents = 60
	leatLoaders    = 4

	streamFollowers = 10_000
)

// leatStreams is a Log with the default config.
type leatStreams struct {
	log     *leat.Log
	streams *leat.Streams[string, []byte]
}

var _ streamStore = (*leatStreams)(nil)

func openLeatStreams(cfg streamConfig) (streamStore, error) {
	ctx := context.Background()
	log, err := leat.Open(ctx, leat.Config{Dir: cfg.Dir})
	if err != nil {
		return nil, err
	}
	streams, err := leat.OpenStreams(ctx, log, Topic, leat.StringCodec(), leat.BytesCodec(), leat.TopicConfig{Partitions: cfg.Partitions})
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return &leatStreams{log, streams}, nil
}

func (s *leatStreams) load(events []streamEvent) error {
	var loaders errgroup.Group
	loaders.SetLimit(leatLoaders)
	for chunk := range slices.Chunk(events, leatLoadEvents) {
		loaders.Go(func() error { return s.loadChunk(chunk) })
	}
	return loaders.Wait()
}

func (s *leatStreams) loadChunk(events []streamEvent) error {
	err := s.log.Update(context.Background(), func(tx *leat.Tx) error {
		for _, e := range events {
			if _, err := s.streams.AppendTx(tx, e.key, e.position, e.value); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i := range events {
		events[i].position++
	}
	return nil
}

// importStreams writes whole streams in the order of their keys, which needs few compactions.
func (s *leatStreams) importStreams(keys []string, values []Event) error {
	var loaders errgroup.Group
	loaders.SetLimit(leatLoaders)
	written := 0
	for chunk := range slices.Chunk(slices.Sorted(slices.Values(keys)), leatLoadEvents/streamLength) {
		events := make([][]byte, len(chunk)*streamLength)
		for i := range events {
			events[i] = values[written%len(values)].Value
			written++
		}
		loaders.Go(func() error {
			return s.log.Update(context.Background(), func(tx *leat.Tx) error {
				for i, key := range chunk {
					if _, err := s.streams.AppendTx(tx, key, 0, events[i*streamLength:][:streamLength]...); err != nil {
						return err
					}
				}
				return nil
			})
		})
	}
	return loaders.Wait()
}

func (s *leatStreams) append(e streamEvent) (int64, error) {
	version, err := s.streams.Append(context.Background(), e.key, e.position, e.value)
	if errors.Is(err, leat.ErrConflict) {
		return 0, errStreamMoved
	}
	return version, err
}

func (s *leatStreams) read(key string, visit func([]byte)) error {
	for e, err := range s.streams.Read(context.Background(), key, 0) {
		if err != nil {
			return err
		}
		visit(e.Value)
	}
	return nil
}

func (s *leatStreams) Close() error { return s.log.Close() }

// measureFollowers reports the CPU time of an append to the same streams, without followers and with one for each stream.
// That time includes the delivery.
func (f *filledStreams) measureFollowers(b *testing.B, s *leatStreams) {
	followed := min(streamFollowers, len(f.keys))
	measure := func(unit string, awaitDelivery func(appends int64)) {
		awaitCompactions(b)
		awaitDelivery(f.appendFor(b, streamWarmUp, followed, s.append))
		before, err := selfCPUTime()
		must(b, err)
		appends := f.appendFor(b, streamPeriod, followed, s.append)
		awaitDelivery(appends)
		after, err := selfCPUTime()
		must(b, err)
		b.ReportMetric(float64(after-before)/float64(appends), unit)
	}
	measure("unfollowed-cpu-ns", func(int64) {})

	ctx, cancel := context.WithCancel(b.Context())
	followers, ctx := errgroup.WithContext(ctx)
	defer func() {
		cancel()
		_ = followers.Wait() // awaitDelivery has reported any error but the cancellation
	}()
	var undelivered atomic.Int64
	for stream := range followed {
		after := f.positions[stream] - 1 // the stream's last event shows that the follower has started
		followers.Go(func() error {
			for _, err := range s.streams.Follow(ctx, f.keys[stream], after) {
				if err != nil {
					return err
				}
				undelivered.Add(-1)
			}
			return nil
		})
	}
	awaitDelivery := func(appends int64) {
		undelivered.Add(appends)
		for undelivered.Load() > 0 {
			must(b, context.Cause(ctx))
			time.Sleep(time.Millisecond)
		}
	}
	awaitDelivery(int64(followed))
	measure("followed-cpu-ns", awaitDelivery)
}
