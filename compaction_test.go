package leat

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fillKey produces versions of one key, each in a batch of a little more than 1 KiB.
func fillKey(t *testing.T, l *Log, topic string, versions int) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	value := make([]byte, 1<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for range versions {
		_, err := p.ProduceSync(t.Context(), Record{Topic: topic, Key: []byte("k"), Value: value})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

func TestLargeCompactionDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		compactions := map[string]int{}
		count := func(topic string) int {
			mu.Lock()
			defer mu.Unlock()
			return compactions[topic]
		}
		l := openTest(t, Config{CompactionBytesPerSecond: 400, Hooks: Hooks{Compacted: func(tp TopicPartition, _, _ int64) {
			mu.Lock()
			defer mu.Unlock()
			compactions[tp.Topic]++
		}}})
		lanes := l.maintenance.compacting
		lanes.smallBytes, lanes.largeBytes = 16<<10, 128<<10
		compacts := TopicConfig{CleanupPolicy: Compact, SegmentBytes: 1}
		large := mustTopic(t, l, "large", compacts)
		mustTopic(t, l, "small", compacts)
		manual := mustTopic(t, l, "manual", TopicConfig{CleanupPolicy: Compact})
		fillKey(t, l, "large", 256) // takes 23 minutes
		time.Sleep(time.Minute)
		require.NotNil(t, large.state.Load().partitions[0].compaction.running.Load())
		require.Positive(t, l.Metrics().Compaction.BytesRead, "progress is visible")

		for round := 1; round <= 2; round++ {
			for i := range 5 {
				require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[TopicPartition]OffsetAndMetadata{{Topic: "large"}: {Offset: Offset(i)}}))
			}
			time.Sleep(20 * time.Second)
			require.GreaterOrEqual(t, count(offsetsTopic), round)
			fillKey(t, l, "small", 3)
			time.Sleep(time.Minute)
			require.Equal(t, round, count("small"))
		}
		fillKey(t, l, "manual", 2)
		res, err := manual.Compact(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 1, res.RecordsRemoved)

		// A second compaction of the large partition waits, and can give up.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = large.Compact(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, count("large"))

		// The compaction ends before it removes records from a topic that is no longer compacted.
		require.NoError(t, l.AlterTopic(t.Context(), "large", func(c *TopicConfig) { c.CleanupPolicy = Delete }))
		time.Sleep(15 * time.Minute)
		require.False(t, lanes.large.busy.Load())
		require.Zero(t, count("large"))
		require.Zero(t, l.Metrics().Compaction.Errors)
	})
}

// Close cancels the context of a Compact call, which may be between two partitions.
func TestCompactReportsCloseBetweenPartitions(t *testing.T) {
	l := openTest(t, Config{})
	topic, err := l.CreateTopic(t.Context(), "t", TopicConfig{Partitions: 1, CleanupPolicy: Compact})
	require.NoError(t, err)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(ErrClosed)
	_, err = topic.state.Load().partitions[0].compactNow(ctx)
	require.ErrorIs(t, err, ErrClosed)
}

func TestCompactedHookIsSequential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, calls, overlaps atomic.Int32
		l := openTest(t, Config{Hooks: Hooks{Compacted: func(TopicPartition, int64, int64) {
			if running.Add(1) > 1 {
				overlaps.Add(1)
			}
			time.Sleep(time.Second)
			running.Add(-1)
			calls.Add(1)
		}}})
		l.maintenance.compacting.smallBytes = 4 << 10
		var wg sync.WaitGroup
		for name, versions := range map[string]int{"small": 2, "medium": 8} {
			topic := mustTopic(t, l, name, TopicConfig{CleanupPolicy: Compact})
			fillKey(t, l, name, versions)
			wg.Go(func() {
				if _, err := topic.Compact(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		require.EqualValues(t, 2, calls.Load())
		require.Zero(t, overlaps.Load())
	})
}

func TestCompactionLanesShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 20
		lanes, began := newCompactionLanes(rate), time.Now()
		var wg sync.WaitGroup
		spend := func(lane *compactionLane, bytes int64, wantSeconds float64) {
			wg.Go(func() {
				if err := lanes.spend(t.Context(), lane, bytes); err != nil {
					t.Error(err)
				}
				if took := time.Since(began).Seconds(); took < wantSeconds-0.1 || took > wantSeconds+0.1 {
					t.Errorf("%d bytes took %.2f s, want %.2f s", bytes, took, wantSeconds)
				}
			})
		}
		spend(&lanes.large, 8*rate, 11)
		spend(&lanes.small, 2*rate, 5)
		spend(&lanes.internal, rate, 1)
		wg.Wait()
	})
}
