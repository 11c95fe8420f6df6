package kafka

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// batchSource records the node from which a client has read its last batch.
type batchSource struct{ node atomic.Int32 }

func (s *batchSource) OnFetchBatchRead(from kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.node.Store(from.NodeID)
}

// A follower never reports an offset beyond its log as invalid, so the consumer must return to the leader to learn that.
func TestFollowerConsumerLearnsOfInvalidOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{Rack: strconv.Itoa(node), ShardsPerFactor: 1}
		}))
		fixture.CreateTopic(t, c.Node(1), "t", leat.TopicConfig{})
		fixture.Produce(t, c.Node(1), "t", 0, "a")
		follower := c.Leader("t", 0)%3 + 1
		var source batchSource
		consumer := kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), kgo.Rack(strconv.Itoa(follower)), kgo.WithHooks(&source),
			kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond))
		defer consumer.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for int(source.node.Load()) != follower {
			time.Sleep(time.Second)
			fixture.Produce(t, c.Node(1), "t", 0, "b")
			require.NoError(t, consumer.PollFetches(ctx).Err())
		}
		consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{"t": {0: {Epoch: -1, Offset: 1000}}})
		require.ErrorIs(t, consumer.PollFetches(ctx).Err(), kerr.OffsetOutOfRange)
	})
}
