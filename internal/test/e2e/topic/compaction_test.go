package topic

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// put stores records of key=value, each as a batch of its own. An empty value is
// a tombstone.
func put(t testing.TB, l *leat.Log, topic string, partition int32, pairs ...string) {
	t.Helper()
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for i := 0; i < len(pairs); i += 2 {
		r := leat.Record{Topic: topic, Partition: partition, Key: []byte(pairs[i])}
		if pairs[i+1] != "" {
			r.Value = []byte(pairs[i+1])
		}
		_, err := p.ProduceSync(t.Context(), r)
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

// contents reads a partition up to its high watermark, as "offset key=value".
func contents(t testing.TB, l *leat.Log, topic *leat.Topic, partition int32) (out []string) {
	t.Helper()
	end := fixture.Bounds(t, topic, partition)[1]
	c, err := l.NewConsumer(leat.Assign(topic.Name(), partition), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	defer c.Close()
	tp := leat.TopicPartition{Topic: topic.Name(), Partition: partition}
	for {
		at, err := c.Position(tp)
		require.NoError(t, err)
		if at >= end {
			return out
		}
		rs, err := c.Poll(t.Context(), 0)
		require.NoError(t, err)
		for _, r := range rs {
			out = append(out, fmt.Sprintf("%d %s=%s", r.Offset, r.Key, r.Value))
		}
	}
}

type compacted struct {
	tp      leat.TopicPartition
	records int64
}

func TestCompactionInTheBackground(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	done := make(chan compacted, 10)
	l := fixture.Open(t, leat.Config{
		Clock:                  clock,
		RetentionCheckInterval: -1,
		Hooks: leat.Hooks{Compacted: func(tp leat.TopicPartition, records, bytes int64) {
			done <- compacted{tp, records}
		}},
	})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1, DeleteRetention: time.Hour})
	deletes := fixture.CreateTopic(t, l, "deletes", leat.TopicConfig{})
	lagging := fixture.CreateTopic(t, l, "lagging", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1, MinCompactionLag: time.Hour, MinCleanableDirtyRatio: -1})
	// The dirty ratio is never reached, but the max compaction lag is half an hour.
	overdue := fixture.CreateTopic(t, l, "overdue", leat.TopicConfig{CleanupPolicy: leat.Compact, MinCleanableDirtyRatio: 1, MaxCompactionLag: 30 * time.Minute})
	round := func(d time.Duration) { // advances the clock by d and waits for one round
		t.Helper()
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
		clock.Advance(d)
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
	}
	put(t, l, "t", 0, "a", "1", "b", "1", "a", "2", "b", "")
	put(t, l, "lagging", 0, "a", "1", "a", "2", "b", "1")
	put(t, l, "deletes", 0, "a", "1", "a", "2")

	round(15 * time.Second)
	require.Equal(t, compacted{leat.TopicPartition{Topic: "t"}, 2}, <-done)
	require.Equal(t, []string{"2 a=2", "3 b="}, contents(t, l, topic, 0))
	require.Empty(t, done)
	require.Equal(t, int64(1), fixture.Server(l).Metrics().Compaction.Runs, "records within the min compaction lag are not scanned")

	put(t, l, "t", 0, "a", "3") // dirty ratio 1/3: below the minimum
	round(15 * time.Second)
	require.Empty(t, done)
	require.Len(t, contents(t, l, topic, 0), 3)

	round(time.Hour)
	require.Equal(t, compacted{leat.TopicPartition{Topic: "lagging"}, 1}, <-done)
	require.Equal(t, []string{"1 a=2", "2 b=1"}, contents(t, l, lagging, 0))
	require.Equal(t, compacted{leat.TopicPartition{Topic: "t"}, 2}, <-done, "an hour overrides the ratio, and the tombstone has expired")

	put(t, l, "t", 0, "a", "4", "a", "5")
	round(15 * time.Second)
	require.Equal(t, compacted{leat.TopicPartition{Topic: "t"}, 2}, <-done)
	require.Equal(t, []string{"6 a=5"}, contents(t, l, topic, 0))

	_, err := overdue.Compact(t.Context())
	require.NoError(t, err)
	put(t, l, "overdue", 0, "a", "1", "b", "1")
	_, err = overdue.Compact(t.Context())
	require.NoError(t, err)
	put(t, l, "overdue", 0, "a", "2")
	// The lag is an upper bound: the scheduled erasure may compact the record once it has left the tail of 10 minutes.
	round(9 * time.Minute)
	require.Empty(t, done)
	round(22 * time.Minute)
	require.Equal(t, compacted{leat.TopicPartition{Topic: "overdue"}, 1}, <-done)

	require.Equal(t, []string{"0 a=1", "1 a=2"}, contents(t, l, deletes, 0))
	m := fixture.Server(l).Metrics().Compaction
	require.Equal(t, int64(8), m.RecordsRemoved)
	require.Positive(t, m.BytesRemoved)
	require.Positive(t, m.BytesRead)
	require.Zero(t, m.Errors)
}

// A reopened Log compacts partitions that it has not opened.
func TestCompactionCoversUnopenedPartitions(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	cfg := leat.Config{Dir: t.TempDir(), Clock: clock, RetentionCheckInterval: -1}
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4, CleanupPolicy: leat.Compact, SegmentBytes: 1})
	put(t, l, "t", 2, "a", "1", "a", "2")
	require.NoError(t, l.Close())

	done := make(chan compacted, 10)
	cfg.Hooks.Compacted = func(tp leat.TopicPartition, records, bytes int64) { done <- compacted{tp, records} }
	fixture.Open(t, cfg)
	for range 2 {
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
		clock.Advance(15 * time.Second)
	}
	require.Equal(t, compacted{leat.TopicPartition{Topic: "t", Partition: 2}, 1}, <-done)
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	require.Empty(t, done)
}

func TestCompactOnDemand(t *testing.T) {
	l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
	put(t, l, "t", 0, "a", "1", "a", "2", "b", "1")
	put(t, l, "t", 1, "c", "1", "c", "", "d", "1")
	res, err := topic.Compact(t.Context())
	require.NoError(t, err)
	require.Equal(t, 2, res.Partitions)
	require.Equal(t, int64(2), res.RecordsRemoved)
	require.Equal(t, []string{"1 a=2", "2 b=1"}, contents(t, l, topic, 0))
	require.Equal(t, []string{"1 c=", "2 d=1"}, contents(t, l, topic, 1))
	// The second compaction removes tombstones, although there are no new records.
	res, err = topic.Compact(t.Context())
	require.NoError(t, err)
	require.Equal(t, int64(1), res.RecordsRemoved)
	require.Equal(t, []string{"2 d=1"}, contents(t, l, topic, 1))
}

// Disabling compaction mid-run preserves the partitions not yet compacted.
func TestCompactionUsesCurrentConfig(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	var l *leat.Log
	l = fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1, Hooks: leat.Hooks{
		Compacted: func(tp leat.TopicPartition, _, _ int64) {
			require.NoError(t, l.AlterTopic(context.Background(), tp.Topic, func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete }))
		},
	}})
	compacts := leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact, SegmentBytes: 1}
	asked, background := fixture.CreateTopic(t, l, "asked", compacts), fixture.CreateTopic(t, l, "background", compacts)
	both := func(topic *leat.Topic) int {
		return len(contents(t, l, topic, 0)) + len(contents(t, l, topic, 1))
	}
	put(t, l, "asked", 0, "a", "1", "a", "2")
	put(t, l, "asked", 1, "a", "1", "a", "2")
	res, err := asked.Compact(t.Context())
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	require.Equal(t, 1, res.Partitions)
	require.Equal(t, 3, both(asked))

	put(t, l, "background", 0, "a", "1", "a", "2")
	put(t, l, "background", 1, "a", "1", "a", "2")
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	clock.Advance(time.Minute)
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	require.Equal(t, 3, both(background))
	require.Zero(t, fixture.Server(l).Metrics().Compaction.Errors)
}

func TestCompactErrors(t *testing.T) {
	l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: -1, CompactionBytesPerSecond: 1})
	deletes := fixture.CreateTopic(t, l, "deletes", leat.TopicConfig{})
	_, err := deletes.Compact(t.Context())
	var ce *leat.ConfigError
	require.ErrorAs(t, err, &ce)
	require.Equal(t, "cleanup.policy", ce.Property)

	// At one byte per second, compaction takes minutes and blocks the others in its lane.
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact})
	put(t, l, "t", 0, "a", "1", "a", "2")
	ctx, cancel := context.WithCancel(t.Context())
	first, second := make(chan error, 1), make(chan error, 1)
	go func() { _, err := topic.Compact(ctx); first <- err }()
	go func() { _, err := topic.Compact(ctx); second <- err }()
	cancel()
	require.ErrorIs(t, <-first, context.Canceled)
	require.ErrorIs(t, <-second, context.Canceled)

	go func() { _, err := topic.Compact(context.Background()); first <- err }()
	go func() { _, err := topic.Compact(context.Background()); second <- err }()
	require.NoError(t, l.Close())
	require.ErrorIs(t, <-first, leat.ErrClosed)
	require.ErrorIs(t, <-second, leat.ErrClosed)
}

// Background compaction skips the active segment defined by segment.ms and segment.bytes, so a
// caught-up consumer sees every value. Topic.Compact includes it, and max.compaction.lag.ms caps
// its age.
func TestCompactionSkipsActiveSegment(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	l := fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1})
	compact := leat.TopicConfig{CleanupPolicy: leat.Compact}
	aged, sized, lagging := compact, compact, compact
	aged.SegmentAge = time.Hour
	sized.SegmentBytes = 200 // two batches of one such record
	lagging.SegmentAge, lagging.MaxCompactionLag = time.Hour, time.Minute
	topics := map[string]*leat.Topic{}
	for name, c := range map[string]leat.TopicConfig{"default": compact, "aged": aged, "sized": sized, "lagging": lagging} {
		topics[name] = fixture.CreateTopic(t, l, name, c)
		put(t, l, name, 0, "a", "1", "a", "2", "a", "3", "a", "4")
	}
	after := func(d time.Duration) map[string]int { // advances the clock by d and waits for one round
		t.Helper()
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
		clock.Advance(d)
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
		left := map[string]int{}
		for name, topic := range topics {
			left[name] = len(contents(t, l, topic, 0))
		}
		return left
	}
	require.Equal(t, map[string]int{"default": 4, "aged": 4, "sized": 3, "lagging": 4}, after(15*time.Second))
	require.Equal(t, map[string]int{"default": 4, "aged": 4, "sized": 3, "lagging": 1}, after(time.Minute))
	require.Equal(t, map[string]int{"default": 1, "aged": 4, "sized": 1, "lagging": 1}, after(10*time.Minute))
	_, err := topics["aged"].Compact(t.Context())
	require.NoError(t, err)
	require.Len(t, contents(t, l, topics["aged"], 0), 1)
}

// This test updates 500 keys for 15 minutes, at a slow and a fast rate. The partition must stay
// within twice the live data plus the active segment.
func TestCompactionBoundsActiveSegmentSize(t *testing.T) {
	for _, pace := range []struct {
		name            string
		recordsPerRound int // a round is 15 s
		bytesMax        int64
	}{
		{"10 a second", 150, 2 << 20},
		{"500 a second", 7500, 17 << 20},
	} {
		t.Run(pace.name, func(t *testing.T) {
			if pace.recordsPerRound > 1000 {
				testenv.SoakOnly(t, "writes 900,000 records")
			}
			clock := leattest.NewClock(fixture.Start)
			l := fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1, CompactionBytesPerSecond: -1})
			newest := fixture.CreateTopic(t, l, "newest", leat.TopicConfig{CleanupPolicy: leat.Compact})
			nothing := fixture.CreateTopic(t, l, "nothing", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1})
			p, err := l.NewProducer()
			require.NoError(t, err)
			var most [2]int64
			value := make([]byte, 200)
			for n := range 60 {
				for i := range pace.recordsPerRound {
					for _, topic := range []string{"newest", "nothing"} {
						p.Produce(t.Context(), leat.Record{Topic: topic, Key: fmt.Append(nil, (n*pace.recordsPerRound+i)%500), Value: value}, nil)
					}
				}
				require.NoError(t, p.Flush(t.Context()))
				require.NoError(t, clock.BlockUntil(t.Context(), 1))
				clock.Advance(15 * time.Second)
				require.NoError(t, clock.BlockUntil(t.Context(), 1))
				for i, topic := range []*leat.Topic{newest, nothing} {
					infos, err := topic.PartitionInfos(t.Context())
					require.NoError(t, err)
					most[i] = max(most[i], infos[0].Bytes)
				}
			}
			t.Logf("at most %d KiB, and %d KiB without an active segment", most[0]>>10, most[1]>>10)
			require.Less(t, most[0], pace.bytesMax)
			require.Less(t, most[1], int64(1<<20))
		})
	}
}

// The first compaction of tombstones removes nothing, and makes their batch larger.
func TestCompactionReportsNoNegativeBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := fixture.New(t, leattest.WithoutLeakCheck())
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact})
		put(t, l, "t", 0, "a", "", "b", "", "c", "")
		res, err := topic.Compact(t.Context())
		require.NoError(t, err)
		require.Positive(t, res.BytesWritten)
		require.Zero(t, res.BytesRemoved)
		require.Zero(t, fixture.Server(l).Metrics().Compaction.BytesRemoved)
	})
}
