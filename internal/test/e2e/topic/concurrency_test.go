package topic

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestConcurrentCreateTopicUniquePartitionIDs(t *testing.T) {
	l := fixture.Open(t, leat.Config{Dir: t.TempDir()})
	const n = 64
	var wg sync.WaitGroup
	errs := make([]error, n)
	start := make(chan struct{})
	for i := range n {
		wg.Go(func() {
			<-start
			_, errs[i] = l.CreateTopic(context.Background(), fmt.Sprintf("t%d", i/2), leat.TopicConfig{Partitions: 3})
		})
	}
	close(start)
	wg.Wait()
	for i := 0; i < n; i += 2 {
		if (errs[i] == nil) == (errs[i+1] == nil) || !errors.Is(errors.Join(errs[i], errs[i+1]), leat.ErrTopicExists) {
			t.Errorf("topic %d: one of two must be made: %v, %v", i/2, errs[i], errs[i+1])
		}
	}
	owner := map[base.PartitionID]string{}
	for i := range n / 2 {
		topic := fixture.Topic(t, l, fmt.Sprintf("t%d", i))
		for number := range int32(topic.NumPartitions()) {
			id := fixture.StoredPartition(t, l, topic.Name(), number).ID()
			if other, ok := owner[id]; ok {
				t.Errorf("%s and %s share partition id %d", other, topic.Name(), id)
			}
			owner[id] = topic.Name()
		}
	}
}

func TestConcurrentTopicChangesAreAllApplied(t *testing.T) {
	l := fixture.Open(t, leat.Config{Dir: t.TempDir()})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if err := l.AlterTopic(context.Background(), "t", func(c *leat.TopicConfig) { c.MaxMessageBytes = c.MaxMessageBytes + 1000 }); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			if err := l.AlterTopic(context.Background(), "t", func(c *leat.TopicConfig) { c.Retention += time.Hour }); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Go(func() {
		if err := l.AddPartitions(context.Background(), "t", 5); err != nil {
			t.Error(err)
		}
	})
	wg.Wait()
	require.Equal(t, 5, topic.NumPartitions())
	require.Equal(t, 20*time.Hour, topic.Config().Retention)
	require.Equal(t, 20_000, topic.Config().MaxMessageBytes)
}

// A topic that is deleted during concurrent produces and alters stays deleted, also after
// reopening.
func TestDeleteTopicDuringProduceAndAlter(t *testing.T) {
	dir := t.TempDir()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	for range 30 {
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4})
		var wg sync.WaitGroup
		start := make(chan struct{})
		wg.Go(func() {
			<-start
			for last := leat.Offset(0); ; {
				infos, err := topic.PartitionInfos(context.Background())
				if err != nil {
					if !errors.Is(err, leat.ErrTopicDeleted) {
						t.Error(err)
					}
					return
				}
				if infos[0].HighWatermark < last {
					t.Errorf("the high watermark went from %d back to %d", last, infos[0].HighWatermark)
				}
				last = infos[0].HighWatermark
			}
		})
		var mu sync.Mutex
		deleted := 0
		for i := range 4 {
			wg.Go(func() {
				p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
				if err != nil {
					t.Error(err)
					return
				}
				<-start
				for k := 0; ; k++ {
					_, err := p.ProduceSync(context.Background(), leat.Record{Topic: "t", Partition: int32((i + k) % 4)})
					if errors.Is(err, leat.ErrTopicDeleted) || errors.Is(err, leat.ErrUnknownTopic) {
						break
					}
					if err != nil {
						t.Error(err)
						break
					}
				}
				if err := p.Close(); err != nil {
					t.Error(err)
				}
			})
			wg.Go(func() {
				<-start
				err := l.AlterTopic(context.Background(), "t", func(c *leat.TopicConfig) { c.MaxMessageBytes = 1000 + i })
				if err != nil && !errors.Is(err, leat.ErrTopicDeleted) && !errors.Is(err, leat.ErrUnknownTopic) {
					t.Error(err)
				}
			})
			wg.Go(func() {
				<-start
				err := l.AddPartitions(context.Background(), "t", 5+i)
				if err != nil && !errors.Is(err, leat.ErrTopicDeleted) && !errors.Is(err, leat.ErrUnknownTopic) && !errors.Is(err, leat.ErrInvalidConfig) {
					t.Error(err)
				}
			})
			wg.Go(func() {
				<-start
				err := l.DeleteTopic(context.Background(), "t")
				if err == nil {
					mu.Lock()
					deleted++
					mu.Unlock()
				} else if !errors.Is(err, leat.ErrTopicDeleted) && !errors.Is(err, leat.ErrUnknownTopic) {
					t.Error(err)
				}
			})
		}
		close(start)
		wg.Wait()
		require.Equal(t, 1, deleted, "one of the callers deleted it")
		_, err := l.Topic(t.Context(), "t")
		require.ErrorIs(t, err, leat.ErrUnknownTopic)
	}
	require.NoError(t, l.Close())
	l, err = leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	topics, err := l.Topics(t.Context())
	require.NoError(t, err)
	require.Empty(t, topics)
	require.NoError(t, l.Close())
}

// A concurrent trim does not fail a timestamp lookup.
func TestOffsetForTimeDuringTrims(t *testing.T) {
	const records = 100
	l := fixture.Open(t, leat.Config{TailCacheBytes: 1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	part, err := topic.Partition(0)
	require.NoError(t, err)
	for range records {
		fixture.Produce(t, l, "t", 0, "a")
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for to := range leat.Offset(records) {
			if err := part.DeleteRecords(context.Background(), to); err != nil {
				t.Error(err)
			}
		}
	}()
	for trimming := true; trimming; {
		select {
		case <-done:
			trimming = false
		default:
		}
		_, at, err := part.OffsetForTime(t.Context(), time.UnixMilli(0))
		if err != nil || at.IsZero() {
			t.Errorf("found %v, %v", at, err)
		}
	}
}
