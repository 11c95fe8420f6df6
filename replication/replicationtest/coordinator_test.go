package replicationtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// A coordinator whose disk has failed does not learn that another node has taken over its groups.
// It must stop serving its cached offsets.
func TestClusterFailedCoordinatorServesNoStaleOffsets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const group = "a"
		c := NewCluster(t, 3)
		l := c.Node(1)
		_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		tp := leat.TopicPartition{Topic: "t"}
		commit := func(l *leat.Log, at leat.Offset) {
			t.Helper()
			require.NoError(t, l.SetGroupOffsets(t.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: at}}))
		}
		commit(l, 5)
		offsets, err := l.Topic(t.Context(), "__consumer_offsets")
		require.NoError(t, err)
		number := int32('a') % int32(offsets.NumPartitions()) // Kafka's group hash
		at := c.Leader("__consumer_offsets", number)
		old, next := c.Node(at), c.Node(at%3+1)
		got, err := old.GroupOffsets(t.Context(), group)
		require.NoError(t, err)
		require.EqualValues(t, 5, got[tp].Offset)

		// The disk fails while another Raft group writes to it.
		c.FailDisk(at)
		p, err := next.NewProducer()
		require.NoError(t, err)
		groups, err := next.Topic(t.Context(), "__consumer_offsets")
		require.NoError(t, err)
		led, err := groups.Partition(number)
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")})
			require.NoError(t, err)
			info, err := led.Info(t.Context())
			return err == nil && info.Leader != 0 && info.Leader != uint64(at)
		}, 30*time.Second, time.Millisecond)
		require.NoError(t, p.Close())
		commit(next, 9)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got, err = old.GroupOffsets(ctx, group)
		if err == nil {
			require.EqualValues(t, 9, got[tp].Offset)
		}
		got, err = next.GroupOffsets(t.Context(), group)
		require.NoError(t, err)
		require.EqualValues(t, 9, got[tp].Offset)
	})
}
