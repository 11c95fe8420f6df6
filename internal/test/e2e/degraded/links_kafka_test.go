package degraded

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// The first batch of a transaction races with the marker of the previous one.
func TestConsecutiveTransactionsAreAccepted(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("t", leat.TopicConfig{Partitions: 3})
		client, id := c.client(), "writer"
		p, err := (&kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 60000, ProducerID: -1, ProducerEpoch: -1}).RequestWith(c.ctx, client)
		require.NoError(t, err)
		c.roles("t")
		for partition := range int32(3) {
			leader := c.connect(c.Leader("t", partition))
			for i := range 40 {
				batch := batchtest.OfValues(t, recordbatch.FinishOptions{Transactional: true, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch}, time.Now().UnixMilli(), "v")
				stored := leader.RoundTrip(&kmsg.ProduceRequest{Version: 12, TransactionID: &id, Acks: -1, TimeoutMillis: 5000,
					Topics: []kmsg.ProduceRequestTopic{{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}}}})
				require.NoError(t, kerr.ErrorForCode(stored.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode))
				ended, err := (&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Commit: true}).RequestWith(c.ctx, client)
				require.NoError(t, err)
				require.Zero(t, ended.ErrorCode)
				p.ProducerEpoch = ended.ProducerEpoch
				time.Sleep(time.Duration(i) * 25 * time.Microsecond)
			}
		}
	})
}

func TestKafkaConsumerLeavesDeposedLeader(t *testing.T) {
	for _, wait := range []time.Duration{500 * time.Millisecond, time.Minute} {
		t.Run(wait.String(), func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				c.create("t", leat.TopicConfig{})
				leader, second, third := c.roles("t")
				// The client may ask the deposed leader for metadata first, and then waits for MetadataMinAge.
				client := c.client(kgo.ConsumeTopics("t"), kgo.FetchMaxWait(wait), kgo.MetadataMinAge(time.Second))
				deliver := func(ctx context.Context) error {
					fixture.Produce(t, c.Node(second), "t", 0, "v")
					for client.PollFetches(ctx).NumRecords() == 0 && ctx.Err() == nil {
					}
					return ctx.Err()
				}
				c.within(time.Minute, deliver)
				time.Sleep(2 * time.Second)
				c.Partition([]int{leader}, []int{second, third})
				t.Log("the consumer waited", c.within(15*time.Second, deliver))
			})
		})
	}
}

// The controller still names the node as the partition's last leader.
func TestLostOnlyReplicaIsOffline(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("t", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1})
		wiped, _, _ := c.roles("t")
		c.Kill(wiped)
		c.Wipe(wiped)
		c.Start(wiped)
		time.Sleep(20 * time.Second)
		for node := 1; node <= 3; node++ {
			require.Equal(t, 1, c.Node(node).Metrics().Cluster.OfflinePartitions, "node %d", node)
		}
	})
}
