package coordinator

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/alloctest"
)

// A group is limited to maxPatterns distinct patterns.
func TestGroupPatternLimit(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	join := func(member, pattern string) error {
		_, err := w.c.Heartbeat(t.Context(), HeartbeatRequest{Group: "g", Member: member, RebalanceTimeout: minute, TopicRegex: &pattern})
		return err
	}
	for i := range maxPatterns {
		require.NoError(t, join(fmt.Sprintf("m%d", i), fmt.Sprintf("t%d", i)))
	}
	require.ErrorIs(t, join("more", "other"), ErrInvalidRegex)
	require.NoError(t, join("more", "t1"), "an existing pattern")
	require.NoError(t, join("m0", "other"), "replaces the member's own pattern")
}

func FuzzSubscription(f *testing.F) {
	f.Add(subscription("t", "u"))
	f.Add(owning([]TopicPartitions{{Topic: "t", Partitions: []int32{0, 3}}}, "t"))
	f.Fuzz(func(t *testing.T, metadata []byte) {
		var sub consumerSubscription
		var ok bool
		bound := 4<<10 + 64*uint64(len(metadata))
		if got := alloctest.Least(bound, func() { sub, ok = readSubscription(metadata) }); got > bound {
			t.Errorf("%d bytes took %d", len(metadata), got)
		}
		topics, alone := subscribedTopics(metadata)
		if ok {
			require.True(t, alone)
			require.Equal(t, topics, sub.topics)
			require.LessOrEqual(t, len(sub.owned)*6, len(metadata))
		}
		list := assignedPartitions(writeAssignment(sub.version, sub.owned), func(string) (id TopicID) { return })
		n := 0
		for _, tp := range sub.owned {
			n += len(tp.Partitions)
		}
		for _, tp := range list {
			n -= len(tp.Partitions)
		}
		require.Zero(t, n, "an assignment reads back")
	})
}
