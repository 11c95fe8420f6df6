package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A Raft snapshot replaces the replica that a Consumer is reading. The Consumer waits, then
// continues.
func TestConsumerContinuesAfterReplicaIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const records, installs = 200, 30
		c := newCluster(t, 1)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for range records {
			p.Produce(t.Context(), leat.Record{Topic: "t", Value: []byte("x")}, nil)
		}
		require.NoError(t, p.Close())

		ctx, cancel := context.WithCancel(t.Context())
		installed := make(chan error, 1)
		go func() {
			defer cancel()
			for range installs {
				if err := replaceReplica(c.at(1), c.partition(1, "t", 0).Shard()); err != nil {
					installed <- err
					return
				}
			}
			installed <- nil
		}()
		consumer, err := c.Node(1).NewConsumer(leat.Assign("t"))
		require.NoError(t, err)
		for next := leat.Offset(0); ; next++ {
			if next == records {
				require.NoError(t, consumer.Seek(leat.TopicPartition{Topic: "t"}, 0))
				next = 0
			}
			rs, err := consumer.Poll(ctx, 1)
			if ctx.Err() != nil {
				break
			}
			require.NoError(t, err)
			require.Equal(t, next, rs[0].Offset)
		}
		require.NoError(t, <-installed)
		require.NoError(t, consumer.Close())
	})
}

// A Consumer on any node picks up its topic's new partitions, with or without local replicas.
func TestConsumersFollowTheirTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		ctx := kafkatest.Context(t)
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 1, ReplicationFactor: 1})
		require.NoError(t, err)
		var readers []*leat.Consumer
		for id := 1; id <= c.Len(); id++ {
			_, err := c.Node(id).Topic(ctx, "t") // waits until the node knows the topic
			require.NoError(t, err)
			r, err := c.Node(id).NewConsumer(leat.Assign("t"), leat.StartAt(leat.Latest))
			require.NoError(t, err)
			readers = append(readers, r)
		}
		require.NoError(t, c.Node(1).AddPartitions(ctx, "t", 7))
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		var want []string
		for n := int32(1); n < 7; n++ {
			for i, value := range []string{"a", "b"} {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: []byte(value)})
				require.NoError(t, err)
				want = append(want, fmt.Sprintf("%d:%d=%s", n, i, value))
			}
		}
		for _, r := range readers {
			var got []string
			for len(got) < len(want) {
				rs, err := r.Poll(ctx, 0)
				require.NoError(t, err)
				for _, r := range rs {
					got = append(got, fmt.Sprintf("%d:%d=%s", r.Partition, r.Offset, r.Value))
				}
			}
			require.ElementsMatch(t, want, got)
			require.NoError(t, r.Close())
		}
	})
}
