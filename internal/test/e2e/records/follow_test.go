package records

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// toEnd returns the values and errors that RecordsToEnd yields.
func toEnd(t *testing.T, c *leat.Consumer) (got []string, errs []error) {
	t.Helper()
	for r, err := range c.RecordsToEnd(fixture.Context(t)) {
		if err != nil {
			errs = append(errs, err)
			continue
		}
		got = append(got, fixture.Values([]leat.Record{r})...)
	}
	return got, errs
}

// A consumer of a whole topic reads new partitions from their start.
func TestConsumerDiscoversNewPartitions(t *testing.T) {
	for name, start := range map[string]leat.Start{
		"earliest": leat.Earliest, "latest": leat.Latest, "offset": leat.AtOffset(1), "time": leat.AtTime(time.Now().Add(time.Hour)),
	} {
		t.Run(name, func(t *testing.T) {
			l := fixture.Open(t, leat.Config{})
			fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
			fixture.Produce(t, l, "t", 0, "old")
			c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(start))
			named := fixture.NewConsumer(t, l, leat.Assign("t", 0), leat.StartAt(leat.Latest))
			require.NoError(t, l.AddPartitions(t.Context(), "t", 3))
			fixture.Produce(t, l, "t", 1, "a", "b")
			fixture.Produce(t, l, "t", 2, "c")
			require.Equal(t, int64(2), c.Lag()[leat.TopicPartition{Topic: "t", Partition: 1}])
			got, errs := toEnd(t, c)
			require.Empty(t, errs)
			if name == "earliest" {
				got = got[1:]
			}
			require.ElementsMatch(t, []string{"1:0=a", "1:1=b", "2:0=c"}, got)
			require.Equal(t, []leat.TopicPartition{{Topic: "t", Partition: 0}}, named.Assignment(), "explicitly assigned partitions do not change")
		})
	}
}

// Methods that apply to all partitions include those just added to the topic.
func TestConsumerMethodsSeeNewPartitions(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	grow := func(total int) leat.TopicPartition {
		require.NoError(t, l.AddPartitions(t.Context(), "t", total))
		last := int32(total - 1)
		fixture.Produce(t, l, "t", last, fmt.Sprint("a", last), fmt.Sprint("b", last))
		return leat.TopicPartition{Topic: "t", Partition: last}
	}
	tp := grow(2)
	require.Contains(t, c.Assignment(), tp)
	require.NoError(t, c.SeekToTime(t.Context(), time.Now().Add(time.Hour)))
	got, errs := toEnd(t, c)
	require.Empty(t, errs)
	require.Empty(t, got, "all was passed over")

	tp = grow(3)
	require.NoError(t, c.Seek(tp, 1))
	got, _ = toEnd(t, c)
	require.Equal(t, []string{"2:1=b2"}, got)

	require.NoError(t, c.RemovePartitions(grow(4)))
	got, _ = toEnd(t, c)
	require.Empty(t, got, "it was removed")

	require.NoError(t, c.Pause())
	tp = grow(5)
	require.Contains(t, c.Paused(), tp, "all are paused, and it is one of them")
	got, _ = toEnd(t, c)
	require.Empty(t, got)
	require.NoError(t, c.Resume())
	got, _ = toEnd(t, c)
	require.Equal(t, []string{"4:0=a4", "4:1=b4"}, got)

	require.NoError(t, l.AddPartitions(t.Context(), "t", 6))
	fixture.Produce(t, l, "t", 5, "before")
	require.NoError(t, c.AddPartitions(leat.Latest, leat.TopicPartition{Topic: "t", Partition: 5}), "an explicit AddPartitions sets the start")
	fixture.Produce(t, l, "t", 5, "after")
	got, _ = toEnd(t, c)
	require.Equal(t, []string{"5:1=after"}, got)
}

// A blocked Poll gets records from a partition created while it waits.
func TestPollWakesForANewPartition(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(leat.Latest))
	got := make(chan []string, 1)
	go func() {
		rs, err := c.Poll(t.Context(), 0)
		if err != nil {
			t.Error(err)
		}
		got <- fixture.Values(rs)
	}()
	require.NoError(t, l.AddPartitions(t.Context(), "t", 2))
	fixture.Produce(t, l, "t", 1, "a")
	require.Equal(t, []string{"1:0=a"}, <-got)
}

// A consumer follows a deleted and recreated topic after exactly one error, whenever it notices the
// deletion, unless all the topic's partitions were removed from it.
func TestConsumerFollowsRecreatedTopic(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	recreate := func(value string) {
		require.NoError(t, l.DeleteTopic(t.Context(), "t"))
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
		fixture.Produce(t, l, "t", 2, value)
	}
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.Produce(t, l, "t", 0, "unread")
	c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.Assign("t"))
	recreate("first")
	got, errs := toEnd(t, c)
	require.Len(t, errs, 1)
	require.ErrorIs(t, errs[0], leat.ErrTopicDeleted)
	require.Equal(t, []string{"2:0=first"}, got)

	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	_, err := c.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	fixture.Produce(t, l, "t", 0, "second")
	got, errs = toEnd(t, c)
	require.Empty(t, errs, "the deletion was already reported")
	require.Equal(t, []string{"0:0=second"}, got)

	require.NoError(t, c.RemovePartitions(leat.TopicPartition{Topic: "t", Partition: 0}))
	recreate("third")
	require.Empty(t, c.Assignment())
}

// A group that starts at Latest misses no later records, whether they are in new partitions or
// arrive while the group is empty.
func TestGroupStartAtLatestMissesNoLaterRecords(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	fixture.Produce(t, l, "t", 0, "old")
	join := func() *leat.ConsumerGroup {
		return fixture.JoinGroup(t, l, "g", []string{"t", "later"}, leat.StartAt(leat.Latest))
	}
	g := join()
	require.Empty(t, collectUnmarked(t, g))
	for len(g.Assignment()) == 0 {
		require.Empty(t, collectUnmarked(t, g))
	}
	require.NoError(t, g.Close())
	fixture.Produce(t, l, "t", 0, "between")

	g = join()
	require.Equal(t, []string{"0:1=between"}, fixture.Values(fixture.Collect(t, g, 1)))
	require.NoError(t, l.AddPartitions(t.Context(), "t", 2))
	fixture.Produce(t, l, "t", 1, "added")
	require.Equal(t, []string{"1:0=added"}, fixture.Values(fixture.Collect(t, g, 1)))
	_, err := l.CreateTopic(t.Context(), "later", leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	fixture.Produce(t, l, "later", 0, "made")
	require.Equal(t, []string{"0:0=made"}, fixture.Values(fixture.Collect(t, g, 1)))
}

// A loop that builds state must not take part of a deleted topic for all of it.
func TestRecordsToEndReportsRecreatedTopic(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.Produce(t, l, "t", 0, "a")
	fixture.Produce(t, l, "t", 1, "b")
	var last error
	for _, last = range fixture.NewConsumer(t, l, leat.Assign("t")).RecordsToEnd(fixture.Context(t)) {
		if last == nil {
			require.NoError(t, l.DeleteTopic(t.Context(), "t"))
			fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		}
	}
	require.ErrorIs(t, last, leat.ErrTopicDeleted)
}
