package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// A new coordinator rejects one EndTxn of a connection that is older than itself. Heartbeats can be in flight meanwhile.
func TestEndTxnRetrySucceedsOnBusyConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		producer := c.client(t, version(1), kgo.TransactionalID("id"), kgo.DefaultProduceTopic("t"))
		require.NoError(t, producer.BeginTransaction())
		require.NoError(t, producer.ProduceSync(t.Context(), kgo.StringRecord("v")).FirstErr())
		id, epoch, err := producer.ProducerID(t.Context())
		require.NoError(t, err)
		coordinator := func() int { return c.Leader("__transaction_state", eventloop.PartitionFor("id", 50)) }
		var conns []*kafkatest.Conn
		for _, addr := range c.ClientAddrs() {
			conn, err := c.Dial(t.Context(), "tcp", addr)
			require.NoError(t, err)
			conns = append(conns, kafkatest.Wrap(t, conn))
		}
		time.Sleep(time.Second)
		c.Stop(coordinator())
		time.Sleep(3 * time.Second)

		conn := conns[coordinator()-1]
		end := &kmsg.EndTxnRequest{Version: 1, TransactionalID: "id", ProducerID: id, ProducerEpoch: epoch, Commit: true}
		other := kmsg.NewPtrApiVersionsRequest()
		for _, want := range []error{kerr.CoordinatorNotAvailable, nil} {
			conn.Send(end)
			conn.Send(other)
			require.Equal(t, want, kerr.ErrorForCode(conn.Receive(end).(*kmsg.EndTxnResponse).ErrorCode))
			conn.Receive(other)
			time.Sleep(time.Second)
		}
	})
}
