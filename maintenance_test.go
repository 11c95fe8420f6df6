package leat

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

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/seam"
)

// Maintenance rounds do not open unused partitions.
func TestMaintenanceOpensNoPartitions(t *testing.T) {
	fs := vfs.NewMem()
	clock := &setClock{}
	clock.now.Store(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
	cfg := Config{Machine: seam.Machine{FS: fs}, Clock: clock, RetentionCheckInterval: -1, CompactionInterval: -1}
	l, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	mustTopic(t, l, "t", TopicConfig{Partitions: 600, CleanupPolicy: CompactDelete, SegmentBytes: 1, RetentionBytes: 1000, Retention: time.Hour})
	p, err := l.NewProducer(WithPartitioner(ManualPartitioner))
	require.NoError(t, err)
	for i := range int32(600) {
		p.Produce(t.Context(), Record{Topic: "t", Partition: i, Key: []byte("k"), Value: []byte("v")}, nil)
	}
	require.NoError(t, p.Flush(t.Context()))
	l.compactAll(t.Context())
	require.Eventually(t, func() bool { return !l.maintenance.compacting.small.busy.Load() }, time.Minute, time.Millisecond)
	require.NoError(t, l.Close())

	l = openTest(t, cfg)
	topic := l.topic(l.catalog.Topic("t"))
	opened := func() (n int) {
		for _, p := range topic.partitions() {
			if p.entry.At.Opened() != nil {
				n++
			}
		}
		return n
	}
	for range 3 {
		l.retainAll(t.Context())
		l.compactAll(t.Context())
	}
	infos, err := topic.PartitionInfos(t.Context())
	require.NoError(t, err)
	require.Equal(t, Offset(1), infos[599].HighWatermark)
	require.Zero(t, opened())
	clock.now.Add(int64(2 * time.Hour))
	l.retainAll(t.Context())
	require.Equal(t, 600, opened())
	infos, err = topic.PartitionInfos(t.Context())
	require.NoError(t, err)
	for _, info := range infos {
		require.Equal(t, Offset(1), info.LogStart)
		require.Zero(t, info.Records)
	}
}

// setClock returns a settable time and uses system timers.
type setClock struct {
	now atomic.Int64
}

func (c *setClock) Now() time.Time                 { return time.Unix(0, c.now.Load()) }
func (c *setClock) NewTimer(d time.Duration) Timer { return base.SystemClock{}.NewTimer(d) }

// This test corrupts the batches of one topic.
func TestMaintenanceReportsErrorsAndContinues(t *testing.T) {
	fs := vfs.NewMem()
	clock := &setClock{}
	clock.now.Store(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
	cfg := Config{Machine: seam.Machine{FS: fs}, Clock: clock, RetentionCheckInterval: -1, CompactionInterval: time.Hour, TailCacheBytes: 1}
	l, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	write := func(l *Log, topic string) {
		p, err := l.NewProducer()
		require.NoError(t, err)
		for range 4 {
			_, err := p.ProduceSync(t.Context(), Record{Topic: topic, Key: []byte("k"), Value: bytes.Repeat([]byte("damage me"), 100)})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
	}
	mustTopic(t, l, "a-damaged", TopicConfig{CleanupPolicy: Compact, SegmentBytes: 1})
	write(l, "a-damaged")
	require.NoError(t, l.store.Flush())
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

	var logged lockedBuffer
	cfg.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
	l = openTest(t, cfg)
	mustTopic(t, l, "whole", TopicConfig{CleanupPolicy: Compact, SegmentBytes: 1})
	write(l, "whole")
	l.compactAll(t.Context())
	m := l.Metrics().Compaction
	require.Equal(t, int64(1), m.Errors)
	require.Equal(t, int64(3), m.RecordsRemoved, "the intact topic was still compacted")
	require.Contains(t, string(logged.Bytes()), `msg="compaction failed" topic=a-damaged partition=0`)
	require.Contains(t, string(logged.Bytes()), "retry_in=1h0m0s")
	require.NoError(t, l.store.Failure())

	l.compactAll(t.Context()) // still in backoff
	require.Equal(t, int64(1), l.Metrics().Compaction.Errors)
	clock.now.Add(int64(time.Hour))
	l.compactAll(t.Context())
	require.Equal(t, int64(2), l.Metrics().Compaction.Errors)

	_, err = topicOf(t, l, "a-damaged").Compact(t.Context())
	require.ErrorIs(t, err, ErrCorrupt)
	require.ErrorContains(t, err, `"a-damaged" partition 0`)
}

// BenchmarkRetentionRound measures a round over 10,000 idle partitions, both the first after Open
// and later ones.
func BenchmarkRetentionRound(b *testing.B) {
	dir := b.TempDir()
	cfg := Config{Dir: dir, RetentionCheckInterval: -1, CompactionInterval: -1}
	l, err := Open(b.Context(), cfg)
	require.NoError(b, err)
	const n = 10_000
	mustTopic(b, l, "t", TopicConfig{Partitions: n})
	p, err := l.NewProducer(WithPartitioner(ManualPartitioner))
	require.NoError(b, err)
	for i := range int32(n) {
		p.Produce(b.Context(), Record{Topic: "t", Partition: i, Value: make([]byte, 1000)}, nil)
	}
	require.NoError(b, p.Flush(b.Context()))
	require.NoError(b, l.Close())
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			l, err := Open(b.Context(), cfg)
			require.NoError(b, err)
			b.StartTimer()
			l.retainAll(b.Context())
			b.StopTimer()
			require.NoError(b, l.Close())
			b.StartTimer()
		}
	})
	b.Run("later", func(b *testing.B) {
		l, err := Open(b.Context(), cfg)
		require.NoError(b, err)
		defer l.Close()
		l.retainAll(b.Context())
		for b.Loop() {
			l.retainAll(b.Context())
		}
	})
}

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
		require.NotNil(t, large.partitions()[0].compaction.running.Load())
		require.Positive(t, l.Metrics().Compaction.BytesRead, "progress is visible")

		for round := 1; round <= 2; round++ {
			for i := range 5 {
				require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[TopicPartition]OffsetAndMetadata{{Topic: "large"}: {Offset: Offset(i)}}))
			}
			time.Sleep(20 * time.Second)
			require.GreaterOrEqual(t, count(engine.OffsetsTopic), round)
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
	_, err = topic.partitions()[0].compactNow(ctx)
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
