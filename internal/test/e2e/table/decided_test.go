package table

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// orderReader reads the table "orders" on one node.
type orderReader struct {
	log     *leat.Log
	orders  *leat.TypedTable[string, string]
	byValue *leat.Index[string, string, string]
}

// orderReads are the ways to find out whether an order exists. Its value equals its key.
var orderReads = map[string]func(ctx context.Context, r orderReader, key string) (bool, error){
	"Get": func(ctx context.Context, r orderReader, key string) (bool, error) {
		_, ok, err := r.orders.Get(ctx, key)
		return ok, err
	},
	"Scan": func(ctx context.Context, r orderReader, key string) (bool, error) {
		for row, err := range r.orders.All().From(key).Scan(ctx) {
			return row.Key == key, err
		}
		return false, nil
	},
	"index": func(ctx context.Context, r orderReader, key string) (bool, error) {
		rows, err := r.byValue.Equal(key).Page(ctx, 1)
		return len(rows) == 1, err
	},
	"View": func(ctx context.Context, r orderReader, key string) (ok bool, err error) {
		err = r.log.View(ctx, func(tx *leat.Tx) (err error) {
			_, ok, err = r.orders.GetTx(tx, key)
			return err
		})
		return ok, err
	},
	"Update": func(ctx context.Context, r orderReader, key string) (ok bool, err error) {
		err = r.log.Update(ctx, func(tx *leat.Tx) (err error) {
			_, ok, err = r.orders.GetTx(tx, key)
			return err
		})
		return ok, err
	},
}

// newOrderCluster returns three nodes, and a reader on each. One node has no replica of the table.
func newOrderCluster(t *testing.T) (*fixture.Cluster, []orderReader) {
	c := fixture.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) { cfg.Cluster = &replication.Config{DisableBalancing: true} }))
	var readers []orderReader
	for id := 1; id <= 3; id++ {
		orders, err := leat.OpenTable(t.Context(), c.Node(id), "orders", leat.StringCodec(), leat.StringCodec(),
			leat.TopicConfig{Partitions: 2, ReplicationFactor: 2, DedicatedShards: 1})
		require.NoError(t, err)
		byValue := leat.NewIndex(orders, "value", leat.StringCodec(), func(_, value string) []string { return []string{value} })
		readers = append(readers, orderReader{c.Node(id), orders, byValue})
	}
	return c, readers
}

func TestReadsSeeTheRowOfAnArrivedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, readers := newOrderCluster(t)
		fixture.CreateTopic(t, c.Node(1), "mails", leat.TopicConfig{ReplicationFactor: 1})
		// The node without a replica of the table has the mails, and coordinates its own updates. Its markers reach the table late.
		writer := c.Leader("mails", 0)
		shop := readers[writer-1]
		mails, err := leat.OpenTopic(ctx, shop.log, "mails", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		consumer := fixture.NewConsumer(t, shop.log, leat.Assign("mails"))
		c.Slow(writer, c.Leader("orders", 0), replicationtest.Link{Latency: 20 * time.Millisecond})
		for name, read := range orderReads {
			for i, r := range readers {
				key, done := name+strconv.Itoa(i), make(chan error, 1)
				go func() {
					done <- shop.log.Update(ctx, func(tx *leat.Tx) error {
						return errors.Join(shop.orders.PutTx(tx, key, key), mails.ProduceTx(tx, key, ""))
					})
				}()
				_, err := consumer.Poll(ctx, 1)
				require.NoError(t, err)
				ok, err := read(ctx, r, key)
				require.NoError(t, errors.Join(err, <-done))
				assert.True(t, ok, "%s on node %d", name, i+1)
			}
		}
	})
}

// A Kafka client's commit returns before its markers are stored.
func TestReadsWaitOnlyForACommittedKafkaTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, readers := newOrderCluster(t)
		client := kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), kgo.TransactionalID("shop"))
		_, _, err := client.ProducerID(ctx)
		require.NoError(t, err)
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
		leader := c.Leader("orders", 0)
		for _, other := range []int{leader%3 + 1, (leader+1)%3 + 1} {
			c.Slow(leader, other, replicationtest.Link{Latency: 20 * time.Millisecond})
		}
		for _, name := range []string{"Get", "Scan"} {
			for i, r := range readers {
				key := name + strconv.Itoa(i)
				require.NoError(t, client.BeginTransaction())
				require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte(key)}).FirstErr())
				ok, err := orderReads[name](context.Background(), r, key) // gives up after 5 s
				require.NoError(t, err)
				require.False(t, ok)

				require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
				ok, err = orderReads[name](ctx, r, key)
				require.NoError(t, err)
				require.True(t, ok, "%s on node %d", name, i+1)
			}
		}
	})
}
