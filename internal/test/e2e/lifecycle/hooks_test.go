package lifecycle

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Topic hooks are called in order, after each change is complete.
func TestHooks(t *testing.T) {
	var got []string
	l := fixture.Open(t, leat.Config{AutoCreateTopics: true, Hooks: leat.Hooks{
		TopicCreated: func(topic string) { got = append(got, "created "+topic) },
		TopicDeleted: func(topic string) { got = append(got, "deleted "+topic) },
		RecordsRemoved: func(tp leat.TopicPartition, from, to leat.Offset) {
			got = append(got, fmt.Sprintf("removed %v [%d,%d)", tp, from, to))
		},
	}})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.ErrorIs(t, err, leat.ErrTopicExists)
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	fixture.Produce(t, l, "auto", 0, "x")
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 2))
	require.NoError(t, part.DeleteRecords(t.Context(), 1)) // nothing to do
	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	require.ErrorIs(t, l.DeleteTopic(t.Context(), "t"), leat.ErrUnknownTopic)
	require.Equal(t, []string{"created t", "created auto", "removed " + (leat.TopicPartition{Topic: "t", Partition: 0}).String() + " [0,2)", "deleted t"}, got)
}
