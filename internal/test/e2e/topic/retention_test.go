package topic

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

type removal struct {
	tp       leat.TopicPartition
	from, to leat.Offset
}

// This test advances a fake clock by days.
func TestRetentionByTimeInTheBackground(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	removed := make(chan removal, 10)
	l := fixture.Open(t, leat.Config{
		Clock:              clock,
		CompactionInterval: -1,
		Hooks: leat.Hooks{RecordsRemoved: func(tp leat.TopicPartition, from, to leat.Offset) {
			removed <- removal{tp, from, to}
		}},
	})
	old := fixture.CreateTopic(t, l, "old", leat.TopicConfig{Partitions: 2, Retention: 2 * fixture.Day})
	kept := fixture.CreateTopic(t, l, "kept", leat.TopicConfig{Retention: leat.Forever})
	compacted := fixture.CreateTopic(t, l, "compacted", leat.TopicConfig{CleanupPolicy: leat.Compact, Retention: time.Hour})
	for _, topic := range []string{"old", "kept", "compacted"} {
		fixture.ProduceEach(t, l, topic, 0, "a", "b")
	}
	next := func(d time.Duration) { // advances the clock by d to start a round
		require.NoError(t, clock.BlockUntil(t.Context(), 1))
		clock.Advance(d)
	}
	next(fixture.Day)
	fixture.ProduceEach(t, l, "old", 0, "c")
	next(fixture.Day)
	// The records are at most exactly two days old, so none has expired.
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	require.Equal(t, [2]leat.Offset{0, 3}, fixture.Bounds(t, old, 0))
	next(5 * time.Minute)
	require.Equal(t, removal{leat.TopicPartition{Topic: "old", Partition: 0}, 0, 2}, <-removed)
	require.Equal(t, [2]leat.Offset{2, 3}, fixture.Bounds(t, old, 0))
	next(fixture.Day)
	require.Equal(t, removal{leat.TopicPartition{Topic: "old", Partition: 0}, 2, 3}, <-removed)
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	require.Equal(t, [2]leat.Offset{3, 3}, fixture.Bounds(t, old, 0), "the newest batch goes too, offsets stay")
	require.Equal(t, [2]leat.Offset{0, 0}, fixture.Bounds(t, old, 1))
	require.Equal(t, [2]leat.Offset{0, 2}, fixture.Bounds(t, kept, 0))
	require.Equal(t, [2]leat.Offset{0, 2}, fixture.Bounds(t, compacted, 0))
	require.Empty(t, removed)
	// Retention resumes for an empty partition that gets new records.
	fixture.ProduceEach(t, l, "old", 0, "d")
	next(3 * fixture.Day)
	require.Equal(t, removal{leat.TopicPartition{Topic: "old", Partition: 0}, 3, 4}, <-removed)
}

// A reopened Log applies retention to a topic that it never uses.
func TestRetentionCoversUnopenedPartitions(t *testing.T) {
	dir := t.TempDir()
	clock := leattest.NewClock(fixture.Start)
	cfg := leat.Config{Dir: dir, Clock: clock, CompactionInterval: -1}
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "idle", leat.TopicConfig{Partitions: 3, Retention: fixture.Day})
	fixture.CreateTopic(t, l, "big", leat.TopicConfig{Retention: leat.Forever})
	fixture.ProduceEach(t, l, "idle", 1, "a", "b")
	fixture.ProduceEach(t, l, "big", 0, "a", "b", "c")
	require.NoError(t, l.Close())

	removed := make(chan removal, 10)
	cfg.Hooks.RecordsRemoved = func(tp leat.TopicPartition, from, to leat.Offset) { removed <- removal{tp, from, to} }
	l = fixture.Open(t, cfg)
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	clock.Advance(5 * time.Minute)
	require.NoError(t, clock.BlockUntil(t.Context(), 1)) // a round with nothing to delete
	require.Empty(t, removed)
	clock.Advance(2 * fixture.Day)
	require.Equal(t, removal{leat.TopicPartition{Topic: "idle", Partition: 1}, 0, 2}, <-removed)
	require.NoError(t, clock.BlockUntil(t.Context(), 1))
	require.Empty(t, removed)
	// An altered config also applies to partitions already inspected.
	require.NoError(t, l.AlterTopic(t.Context(), "big", func(c *leat.TopicConfig) { c.RetentionBytes = 1 }))
	clock.Advance(5 * time.Minute)
	require.Equal(t, removal{leat.TopicPartition{Topic: "big"}, 0, 2}, <-removed)
}

func TestApplyRetentionBySize(t *testing.T) {
	l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	for i := range 10 {
		fixture.ProduceEach(t, l, "t", 1, fmt.Sprint(i))
	}
	part, err := topic.Partition(1)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	batch := info.Bytes / 10

	for _, tt := range []struct {
		limit int64
		start leat.Offset
	}{
		{leat.Unlimited, 0},
		{10 * batch, 0},
		{9*batch + 1, 0}, // deleting a batch would go below the limit
		{9 * batch, 1},
		{5*batch - 1, 5},
		{1, 9}, // the newest batch is kept
	} {
		require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.RetentionBytes = tt.limit }))
		before := fixture.Bounds(t, topic, 1)[0]
		res, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		want := leat.RetentionResult{RecordsRemoved: int64(tt.start - before), BytesRemoved: int64(tt.start-before) * batch}
		if tt.start > before {
			want.Partitions = 1
		}
		require.Equal(t, want, res, "limit %d", tt.limit)
		require.Equal(t, [2]leat.Offset{tt.start, 10}, fixture.Bounds(t, topic, 1))
		require.Equal(t, [2]leat.Offset{0, 0}, fixture.Bounds(t, topic, 0))
	}
}

// A config change during a retention pass applies to the remaining partitions.
func TestRetentionUsesCurrentConfig(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	var l *leat.Log
	l = fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1, CompactionInterval: -1, Hooks: leat.Hooks{
		RecordsRemoved: func(tp leat.TopicPartition, _, _ leat.Offset) {
			require.NoError(t, l.AlterTopic(context.Background(), tp.Topic, func(c *leat.TopicConfig) { c.Retention = leat.Forever }))
		},
	}})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2, Retention: fixture.Day})
	fixture.ProduceEach(t, l, "t", 0, "a")
	fixture.ProduceEach(t, l, "t", 1, "b")
	clock.Advance(2 * fixture.Day)
	res, err := topic.ApplyRetention(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, res.Partitions)
	require.Equal(t, [2]leat.Offset{1, 1}, fixture.Bounds(t, topic, 0))
	require.Equal(t, [2]leat.Offset{0, 1}, fixture.Bounds(t, topic, 1))
}

// An expired batch follows one that has not expired.
func TestRetentionByTimeUsesMaxTimestamp(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	l := fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Retention: fixture.Day})
	p, err := l.NewProducer()
	require.NoError(t, err)
	for _, age := range []time.Duration{3 * fixture.Day, 0, 3 * fixture.Day} {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Timestamp: fixture.Start.Add(-age)})
		require.NoError(t, err)
	}
	for _, want := range []leat.Offset{1, 1, 3} {
		_, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, fixture.Bounds(t, topic, 0)[0])
		clock.Advance(fixture.Day)
	}
}

func TestApplyRetentionErrors(t *testing.T) {
	l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := topic.ApplyRetention(cancelled)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	_, err = topic.ApplyRetention(t.Context())
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	require.NoError(t, l.Close())
	_, err = topic.ApplyRetention(t.Context())
	require.ErrorIs(t, err, leat.ErrClosed)
}

// at stores a record with a timestamp, as a batch of its own.
func at(t testing.TB, l *leat.Log, topic, key string, ts time.Time) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: []byte(key), Value: []byte(key), Timestamp: ts})
	require.NoError(t, err)
	require.NoError(t, p.Close())
}

// A future timestamp does not block retention. Deleted records affect neither retention nor lookups
// by timestamp or maximum timestamp.
func TestRetentionIgnoresFutureTimestamps(t *testing.T) {
	clock := leattest.NewClock(fixture.Start)
	l := fixture.Open(t, leat.Config{Clock: clock, RetentionCheckInterval: -1, CompactionInterval: -1})
	adm := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, fixture.Server(l))))
	future := fixture.Start.AddDate(200, 0, 0)
	latest := func(topic string, offset leat.Offset, ts time.Time) {
		t.Helper()
		listed, err := adm.ListMaxTimestampOffsets(t.Context(), topic)
		require.NoError(t, err)
		got, _ := listed.Lookup(topic, 0)
		require.NoError(t, got.Err)
		require.Equal(t, []int64{int64(offset), ts.UnixMilli()}, []int64{got.Offset, got.Timestamp})
	}
	any := leat.TopicConfig{Retention: fixture.Day, MessageTimestampAfterMax: leat.Forever}

	there := fixture.CreateTopic(t, l, "there", any)
	at(t, l, "there", "0", fixture.Start)
	at(t, l, "there", "1", future)
	at(t, l, "there", "2", fixture.Start.Add(time.Second))
	latest("there", 1, future)
	res, err := there.ApplyRetention(t.Context())
	require.NoError(t, err)
	require.Zero(t, res)

	deleted := fixture.CreateTopic(t, l, "deleted", any)
	at(t, l, "deleted", "0", future)
	at(t, l, "deleted", "1", fixture.Start)
	at(t, l, "deleted", "2", fixture.Start.Add(time.Minute))
	at(t, l, "deleted", "3", fixture.Start.Add(time.Second))
	part, err := deleted.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 1))
	latest("deleted", 2, fixture.Start.Add(time.Minute))
	offset, ts, err := part.OffsetForTime(t.Context(), fixture.Start.Add(time.Millisecond))
	require.NoError(t, err)
	require.Equal(t, leat.Offset(2), offset)
	require.True(t, ts.Equal(fixture.Start.Add(time.Minute)))

	// For a minute the clock is a year ahead.
	stamped := fixture.CreateTopic(t, l, "stamped", leat.TopicConfig{Retention: fixture.Day, TimestampType: leat.LogAppendTime})
	at(t, l, "stamped", "0", time.Time{})
	clock.Jump(365 * fixture.Day)
	at(t, l, "stamped", "1", time.Time{})
	clock.Jump(-365 * fixture.Day)
	at(t, l, "stamped", "2", time.Time{})

	clock.Advance(2 * fixture.Day)
	for _, topic := range []*leat.Topic{there, deleted, stamped} {
		at(t, l, topic.Name(), "new", clock.Now())
		end := fixture.Bounds(t, topic, 0)[1]
		_, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.Equal(t, [2]leat.Offset{end - 1, end}, fixture.Bounds(t, topic, 0), topic.Name())
		latest(topic.Name(), end-1, clock.Now())
	}
}
