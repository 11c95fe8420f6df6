package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// One topic loses its only replica. A producer continues with another topic, and the first gets its
// records when the node returns.
func TestProduceContinuesDespiteUnavailablePartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "single", leat.TopicConfig{Partitions: 1, ReplicationFactor: 1})
		require.NoError(t, err)
		_, err = c.Node(1).CreateTopic(t.Context(), "replicated", leat.TopicConfig{Partitions: 1, ReplicationFactor: 3})
		require.NoError(t, err)
		gone := c.Leader("single", 0)
		p, err := c.Node(gone%3 + 1).NewProducer()
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "single", Value: []byte("0")}, leat.Record{Topic: "replicated", Value: []byte("0")})
		require.NoError(t, err)

		c.Kill(gone)
		const n = 100
		reported := make(chan error, n)
		for i := 1; i <= n; i++ {
			p.Produce(ctx, leat.Record{Topic: "single", Value: fmt.Append(nil, i)}, func(m leat.RecordMetadata, err error) {
				if err == nil && m.Offset != leat.Offset(i) {
					err = fmt.Errorf("record %d has offset %d", i, m.Offset)
				}
				reported <- err
			})
			m, err := p.ProduceSync(ctx, leat.Record{Topic: "replicated", Value: fmt.Append(nil, i)})
			require.NoError(t, err)
			require.Equal(t, leat.Offset(i), m[0].Offset)
		}
		require.Empty(t, reported)
		c.Start(gone)
		require.NoError(t, p.Flush(ctx))
		for range n {
			require.NoError(t, <-reported)
		}
	})
}
