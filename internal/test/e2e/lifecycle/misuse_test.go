package lifecycle

import (
	"context"
	"iter"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestAlterTopicNilOrPanickingFunction(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	topic := fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	before := topic.Config()
	require.EqualError(t, l.AlterTopic(t.Context(), "orders", nil), `topic "orders": leat: invalid config: "alter" = "nil": must be a function`)
	err := l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) { c.Retention = time.Hour; panic("mine") })
	require.EqualError(t, err, `topic "orders": leat: AlterTopic function panicked: mine`)
	require.Equal(t, before, topic.Config())
	require.NoError(t, l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) { c.Retention = time.Hour }))
	require.Equal(t, time.Hour, topic.Config().Retention)
}

// The function passed to AlterTopic may call the Log and alter the same topic. It sees that change
// when it runs again.
func TestAlterTopicInAlterTopic(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	topic := fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	calls := 0
	require.NoError(t, l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) {
		calls++
		require.NoError(t, l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) { c.RetentionBytes = 1 << 30 }))
		fixture.ProduceEach(t, l, "orders", 0, "a")
		require.ErrorIs(t, l.Close(), leat.ErrInCallback)
		c.Retention = time.Hour
	}))
	require.Equal(t, 2, calls)
	require.Equal(t, time.Hour, topic.Config().Retention)
	require.EqualValues(t, 1<<30, topic.Config().RetentionBytes)
}

// Concurrent changes are all applied.
func TestAlterTopicConcurrently(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	topic := fixture.CreateTopic(t, l, "orders", leat.TopicConfig{RetentionBytes: 1})
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if err := l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) { c.RetentionBytes++ }); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	require.EqualValues(t, 21, topic.Config().RetentionBytes)
}

func TestAlterTopicReportsRuleOnce(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	err := l.AlterTopic(t.Context(), "orders", func(c *leat.TopicConfig) { c.MaxMessageBytes = -3 })
	require.EqualError(t, err, `topic "orders": leat: invalid config: "max.message.bytes" = "-3": must be an integer from 1 to 268435456`)
}

func TestPartitionerPanicReleasesBuffer(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	panics := true
	p, err := l.NewProducer(leat.WithBufferBytes(64<<10), leat.WithNonBlocking(),
		leat.WithPartitioner(func(*leat.Record, int32) int32 {
			if panics {
				panic("mine")
			}
			return 0
		}))
	require.NoError(t, err)
	r := leat.Record{Topic: "orders", Value: make([]byte, 32<<10)}
	for range 10 {
		_, err := p.ProduceSync(t.Context(), r)
		require.EqualError(t, err, `leat: topic "orders": the partitioner panicked: mine`)
	}
	panics = false
	_, err = p.ProduceSync(t.Context(), r)
	require.NoError(t, err)
}

func TestPartitionOfADeletedTopic(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	topic := fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	fixture.ProduceEach(t, l, "orders", 0, "a")
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, l.DeleteTopic(t.Context(), "orders"))

	_, err = part.Info(t.Context())
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	_, _, err = part.OffsetForTime(t.Context(), time.Now())
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	require.ErrorIs(t, part.DeleteRecords(t.Context(), 1), leat.ErrTopicDeleted)
}

func TestDeleteRecordsBelowZero(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	topic := fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.ErrorIs(t, part.DeleteRecords(t.Context(), -1), leat.ErrOffsetOutOfRange)
}

// Writing to __consumer_offsets or changing its config would lose the groups.
func TestInternalTopicsRejectChanges(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	fixture.ProduceEach(t, l, "orders", 0, "a", "b")
	g, err := l.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	rs, err := g.Poll(t.Context(), 1)
	require.NoError(t, err)
	g.Mark(rs...)
	require.NoError(t, g.Commit(t.Context()))

	const internal = "__consumer_offsets"
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: internal, Key: []byte("x"), Value: []byte("y")})
	require.ErrorIs(t, err, leat.ErrInvalidName)
	require.ErrorIs(t, l.AddPartitions(t.Context(), internal, 90), leat.ErrInvalidName)
	require.ErrorIs(t, l.DeleteTopic(t.Context(), internal), leat.ErrInvalidName)
	require.ErrorIs(t, l.AlterTopic(t.Context(), internal, func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete }), leat.ErrInvalidConfig)
	require.NoError(t, fixture.Server(l).AlterTopic(t.Context(), internal, func(c *leat.TopicConfig) { c.MinCleanableDirtyRatio = 0.25 }))
	topic, err := l.Topic(t.Context(), internal)
	require.NoError(t, err)
	for n := range topic.NumPartitions() {
		part, err := topic.Partition(int32(n))
		require.NoError(t, err)
		require.ErrorIs(t, part.DeleteRecords(t.Context(), 0), leat.ErrInvalidName)
	}

	require.NoError(t, l.Close())
	l = fixture.Open(t, leat.Config{Dir: dir})
	g, err = l.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	rs, err = g.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, leat.Offset(1), rs[0].Offset)
	require.NoError(t, g.Close())
}

func TestResetGroupOffsetsNonEmptyGroupWithoutOffsets(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	g, err := l.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	_, err = l.ResetGroupOffsets(t.Context(), "billing", leat.Earliest)
	require.ErrorIs(t, err, leat.ErrGroupNotEmpty)
	require.NoError(t, g.Close())
	at, err := l.ResetGroupOffsets(t.Context(), "billing", leat.Earliest)
	require.NoError(t, err)
	require.Empty(t, at)
}

// A Start may panic, or call Close on the Log that is waiting for it.
func TestStartPanicsOrClosesLog(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	start := func(p *leat.Partition) (leat.Offset, error) {
		require.ErrorIs(t, l.Close(), leat.ErrInCallback)
		panic("mine")
	}
	const want = `topic "orders" partition 0: Start function panicked: mine`
	_, err := l.NewConsumer(leat.Assign("orders"), leat.StartAt(start))
	require.EqualError(t, err, want)
	c, err := l.NewConsumer()
	require.NoError(t, err)
	require.EqualError(t, c.AddPartitions(start, leat.TopicPartition{Topic: "orders"}), want)
	g, err := l.JoinGroup(t.Context(), "billing", []string{"orders"}, leat.StartAt(start))
	require.NoError(t, err)
	_, err = g.Poll(t.Context(), 1)
	require.EqualError(t, err, want)
	require.NoError(t, g.Close())
	_, err = l.ResetGroupOffsets(t.Context(), "billing", start, "orders")
	require.ErrorContains(t, err, want)
}

// Iterating with a nil context yields an error and ends.
func TestRecordsWithoutContext(t *testing.T) {
	l := fixture.Open(t, leat.Config{InMemory: true})
	fixture.CreateTopic(t, l, "orders", leat.TopicConfig{})
	c, err := l.NewConsumer(leat.Assign("orders"))
	require.NoError(t, err)
	g, err := l.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	var none context.Context
	for name, seq := range map[string]iter.Seq2[leat.Record, error]{
		"consumer": c.Records(none), "to the end": c.RecordsToEnd(none), "group": g.Records(none),
	} {
		steps := 0
		for _, err := range seq {
			require.ErrorIs(t, err, leat.ErrInvalidConfig, name)
			steps++
		}
		require.Equal(t, 1, steps, name)
	}
	_, err = g.Committed(none)
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
}
