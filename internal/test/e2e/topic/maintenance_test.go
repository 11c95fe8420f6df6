package topic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// This test appends and reads while retention and compaction run continuously, and checks their
// invariants.
func TestMaintenanceDuringTraffic(t *testing.T) {
	l := fixture.Open(t, leat.Config{MemTableBytes: 1 << 20, TailCacheBytes: 64 << 10,
		RetentionCheckInterval: time.Millisecond, CompactionInterval: time.Millisecond, CompactionBytesPerSecond: -1})
	const limit = 64 << 10
	trimmed := fixture.CreateTopic(t, l, "trimmed", leat.TopicConfig{Partitions: 2, RetentionBytes: limit})
	compacted := fixture.CreateTopic(t, l, "compacted", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact, SegmentBytes: 1, MinCleanableDirtyRatio: -1, DeleteRetention: leat.AtOnce})

	const records = 10_000
	var last [2]sync.Map // key -> offset of its last record, by partition
	var done atomic.Bool
	var wg sync.WaitGroup
	for part := range int32(2) {
		wg.Go(func() {
			p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
			if err != nil {
				t.Error(err)
				return
			}
			rng := rand.New(rand.NewPCG(uint64(part), 1))
			for i := range records {
				value := fmt.Appendf(nil, "%d %0200d", i, 0)
				p.Produce(t.Context(), leat.Record{Topic: "trimmed", Partition: part, Value: value}, nil)
				key := fmt.Sprint(rng.IntN(40))
				if rng.IntN(10) == 0 {
					value = nil
				}
				p.Produce(t.Context(), leat.Record{Topic: "compacted", Partition: part, Key: []byte(key), Value: value}, func(m leat.RecordMetadata, err error) {
					if err != nil {
						t.Error(err)
					}
					last[part].Store(key, m.Offset)
				})
				if i%50 == 0 {
					if err := p.Flush(t.Context()); err != nil {
						t.Error(err)
					}
				}
			}
			if err := p.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	var readers sync.WaitGroup
	readers.Go(func() { // checks that records are intact and in order
		c, err := l.NewConsumer(leat.Assign("trimmed"), leat.StartAt(leat.Earliest), leat.WithResetPolicy(leat.ResetEarliest))
		if err != nil {
			t.Error(err)
			return
		}
		next := [2]leat.Offset{}
		for !done.Load() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			rs, err := c.Poll(ctx, 0)
			cancel()
			if err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
				return
			}
			for _, r := range rs {
				if r.Offset < next[r.Partition] || !strings.HasPrefix(string(r.Value), fmt.Sprint(r.Offset, " ")) {
					t.Errorf("partition %d: got offset %d with %.10q, after %d", r.Partition, r.Offset, r.Value, next[r.Partition])
				}
				next[r.Partition] = r.Offset + 1
			}
		}
	})
	wg.Wait()
	// Retention and compaction both made progress during the traffic.
	require.Eventually(t, func() bool {
		m := fixture.Server(l).Metrics()
		return m.Retention.RecordsRemoved > 0 && m.Compaction.RecordsRemoved > 0
	}, 30*time.Second, time.Millisecond)
	done.Store(true)
	readers.Wait()

	_, err := trimmed.ApplyRetention(t.Context())
	require.NoError(t, err)
	_, err = compacted.Compact(t.Context())
	require.NoError(t, err)
	_, err = compacted.Compact(t.Context())
	require.NoError(t, err)
	for part := range int32(2) {
		p, err := trimmed.Partition(part)
		require.NoError(t, err)
		info, err := p.Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, leat.Offset(records), info.HighWatermark)
		require.GreaterOrEqual(t, info.Bytes, int64(limit), "retention went below the limit")
		require.Less(t, info.Bytes, int64(3*limit))
		require.NotZero(t, info.LogStart)

		// Only the last record of each key remains, apart from tombstones and the newest batch.
		c, err := l.NewConsumer(leat.Assign("compacted", part), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		seen := map[string]leat.Offset{}
		tp := leat.TopicPartition{Topic: "compacted", Partition: part}
		for {
			at, err := c.Position(tp)
			require.NoError(t, err)
			if at >= records {
				break
			}
			rs, err := c.Poll(t.Context(), 0)
			require.NoError(t, err)
			for _, r := range rs {
				want, ok := last[part].Load(string(r.Key))
				require.True(t, ok)
				require.Equal(t, want, r.Offset, "key %s is not the last", r.Key)
				if r.Value != nil {
					seen[string(r.Key)] = r.Offset
				}
			}
			if len(rs) == 0 {
				break
			}
		}
		require.NoError(t, c.Close())
		require.NotEmpty(t, seen)
	}
	m := fixture.Server(l).Metrics()
	require.Positive(t, m.Retention.RecordsRemoved)
	require.Positive(t, m.Compaction.RecordsRemoved)
	require.Zero(t, m.Retention.Errors)
	require.Zero(t, m.Compaction.Errors)
}
