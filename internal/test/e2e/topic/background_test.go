package topic

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestMaintenanceOpensNoPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := seam.With(leat.Config{}, seam.Machine{FS: vfs.NewMem()})
		l := fixture.Open(t, cfg)
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 600, CleanupPolicy: leat.CompactDelete, SegmentBytes: 1, RetentionBytes: 1000, Retention: time.Hour})
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for i := range int32(600) {
			p.Produce(t.Context(), leat.Record{Topic: "t", Partition: i, Key: []byte("k"), Value: []byte("v")}, nil)
		}
		require.NoError(t, p.Flush(t.Context()))
		time.Sleep(time.Minute)
		require.EqualValues(t, 600, fixture.Server(l).Metrics().Compaction.Runs)
		require.NoError(t, l.Close())

		l = fixture.Open(t, cfg)
		topic := fixture.Topic(t, l, "t")
		time.Sleep(16 * time.Minute)
		require.EqualValues(t, 3, fixture.Server(l).Metrics().Retention.Runs)
		infos, err := topic.PartitionInfos(t.Context())
		require.NoError(t, err)
		require.Equal(t, leat.Offset(1), infos[599].HighWatermark)
		require.Zero(t, fixture.Store(l).Metrics().PartitionsOpened)
		time.Sleep(time.Hour)
		require.EqualValues(t, 600, fixture.Store(l).Metrics().PartitionsOpened)
		infos, err = topic.PartitionInfos(t.Context())
		require.NoError(t, err)
		for _, info := range infos {
			require.Equal(t, leat.Offset(1), info.LogStart)
			require.Zero(t, info.Records)
		}
	})
}

// This test corrupts the batches of one topic.
func TestMaintenanceReportsErrorsAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		const interval = 10 * time.Minute
		cfg := seam.With(leat.Config{RetentionCheckInterval: -1, CompactionInterval: interval, TailCacheBytes: 1}, seam.Machine{FS: fs})
		l := fixture.Open(t, cfg)
		write := func(l *leat.Log, topic string) {
			p, err := l.NewProducer()
			require.NoError(t, err)
			for range 4 {
				_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: []byte("k"), Value: bytes.Repeat([]byte("damage me"), 100)})
				require.NoError(t, err)
			}
			require.NoError(t, p.Close())
		}
		fixture.CreateTopic(t, l, "a-damaged", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1})
		write(l, "a-damaged")
		require.NoError(t, fixture.Store(l).Flush())
		require.NoError(t, l.Close())
		names, err := fs.List("leat")
		require.NoError(t, err)
		flipped := 0
		for _, name := range names {
			if !strings.HasSuffix(name, ".blob") {
				continue
			}
			f, err := fs.OpenReadWrite("leat/"+name, vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte("hit"), 200)
			require.NoError(t, err)
			require.NoError(t, f.Close())
			flipped++
		}
		require.Positive(t, flipped)

		var logged fixture.LogBuffer
		cfg.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
		l = fixture.Open(t, cfg)
		fixture.CreateTopic(t, l, "whole", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1})
		write(l, "whole")
		time.Sleep(interval + time.Minute)
		m := fixture.Server(l).Metrics().Compaction
		require.Equal(t, int64(1), m.Errors)
		require.Equal(t, int64(3), m.RecordsRemoved, "the intact topic was still compacted")
		require.Contains(t, logged.String(), `msg="compaction failed" topic=a-damaged partition=0`)
		require.Contains(t, logged.String(), "retry_in=10m0s")
		require.NoError(t, fixture.Store(l).Failure())

		for _, want := range []int64{2, 2, 3} { // the backoff doubles
			time.Sleep(interval)
			require.Equal(t, want, fixture.Server(l).Metrics().Compaction.Errors)
		}

		_, err = fixture.Topic(t, l, "a-damaged").Compact(t.Context())
		require.ErrorIs(t, err, leat.ErrCorrupt)
		require.ErrorContains(t, err, `"a-damaged" partition 0`)
	})
}

// BenchmarkRetentionPass measures a pass over 10,000 idle partitions, both the first after Open
// and later ones.
func BenchmarkRetentionPass(b *testing.B) {
	dir := b.TempDir()
	cfg := leat.Config{Dir: dir, RetentionCheckInterval: -1, CompactionInterval: -1}
	l, err := leat.Open(b.Context(), cfg)
	require.NoError(b, err)
	const n = 10_000
	fixture.CreateTopic(b, l, "t", leat.TopicConfig{Partitions: n})
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(b, err)
	for i := range int32(n) {
		p.Produce(b.Context(), leat.Record{Topic: "t", Partition: i, Value: make([]byte, 1000)}, nil)
	}
	require.NoError(b, p.Flush(b.Context()))
	require.NoError(b, l.Close())
	retain := func(b *testing.B, l *leat.Log) {
		_, err := fixture.Topic(b, l, "t").ApplyRetention(b.Context())
		require.NoError(b, err)
	}
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			l, err := leat.Open(b.Context(), cfg)
			require.NoError(b, err)
			b.StartTimer()
			retain(b, l)
			b.StopTimer()
			require.NoError(b, l.Close())
			b.StartTimer()
		}
	})
	b.Run("later", func(b *testing.B) {
		l, err := leat.Open(b.Context(), cfg)
		require.NoError(b, err)
		defer l.Close()
		retain(b, l)
		for b.Loop() {
			retain(b, l)
		}
	})
}

// fillKey produces versions of one key, each in a batch of a little more than 1 KiB.
func fillKey(t *testing.T, l *leat.Log, topic string, versions int) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	value := make([]byte, 1<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for range versions {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: []byte("k"), Value: value})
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
		l := fixture.Open(t, seam.With(leat.Config{CompactionBytesPerSecond: 400, Hooks: leat.Hooks{Compacted: func(tp leat.TopicPartition, _, _ int64) {
			mu.Lock()
			defer mu.Unlock()
			compactions[tp.Topic]++
		}}}, seam.Machine{CompactionLaneBytes: [2]int64{16 << 10, 128 << 10}}))
		compacts := leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1}
		large := fixture.CreateTopic(t, l, "large", compacts)
		fixture.CreateTopic(t, l, "small", compacts)
		manual := fixture.CreateTopic(t, l, "manual", leat.TopicConfig{CleanupPolicy: leat.Compact})
		fillKey(t, l, "large", 256) // takes 23 minutes
		time.Sleep(time.Minute)
		require.Positive(t, fixture.Server(l).Metrics().Compaction.BytesRead, "progress is visible")

		for pass := 1; pass <= 2; pass++ {
			for i := range 5 {
				require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "large"}: {Offset: leat.Offset(i)}}))
			}
			time.Sleep(20 * time.Second)
			require.GreaterOrEqual(t, count(engine.OffsetsTopic), pass)
			fillKey(t, l, "small", 3)
			time.Sleep(time.Minute)
			require.Equal(t, pass, count("small"))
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
		require.NoError(t, l.AlterTopic(t.Context(), "large", func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete }))
		time.Sleep(15 * time.Minute)
		read := fixture.Server(l).Metrics().Compaction.BytesRead
		time.Sleep(time.Minute)
		require.Equal(t, read, fixture.Server(l).Metrics().Compaction.BytesRead)
		require.Zero(t, count("large"))
		require.Zero(t, fixture.Server(l).Metrics().Compaction.Errors)
	})
}

func TestCompactedHookIsSequential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, calls, overlaps atomic.Int32
		l := fixture.Open(t, seam.With(leat.Config{Hooks: leat.Hooks{Compacted: func(leat.TopicPartition, int64, int64) {
			if running.Add(1) > 1 {
				overlaps.Add(1)
			}
			time.Sleep(time.Second)
			running.Add(-1)
			calls.Add(1)
		}}}, seam.Machine{CompactionLaneBytes: [2]int64{4 << 10}}))
		var wg sync.WaitGroup
		for name, versions := range map[string]int{"small": 2, "medium": 8} {
			topic := fixture.CreateTopic(t, l, name, leat.TopicConfig{CleanupPolicy: leat.Compact})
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
