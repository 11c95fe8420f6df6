package records

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// valuesToEnd returns the values that RecordsToEnd yields.
func valuesToEnd(t *testing.T, c *leat.Consumer) (values []string) {
	for r, err := range c.RecordsToEnd(t.Context()) {
		if !assert.NoError(t, err) {
			break
		}
		values = append(values, string(r.Value))
	}
	return values
}

// Both isolation levels wait for open Updates. Only read_committed ends at the open transaction of a Kafka client.
func TestRecordsToEndWaitsForOpenUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		loser, winner := recordbatch.UpdateProducerID(7), recordbatch.UpdateProducerID(8)
		fixture.Produce(t, l, "t", 0, "a")
		inTransaction(t, l, topic, loser, 0, "aborted")
		inTransaction(t, l, topic, winner, 0, "b")
		fixture.Produce(t, l, "t", 0, "c")
		inTransaction(t, l, topic, 9, 0, "of a client")

		committed, uncommitted := make(chan []string, 1), make(chan []string, 1)
		go func() { committed <- valuesToEnd(t, fixture.NewConsumer(t, l, leat.Assign("t"))) }()
		go func() {
			uncommitted <- valuesToEnd(t, fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithUncommitted()))
		}()
		synctest.Wait()
		endTransaction(t, l, topic, loser, false)
		synctest.Wait()
		require.Empty(t, committed)
		require.Empty(t, uncommitted)
		endTransaction(t, l, topic, winner, true)
		require.Equal(t, []string{"a", "b", "c"}, <-committed)
		require.Equal(t, []string{"a", "b", "c", "of a client"}, <-uncommitted)
	})
}

// Three nodes sell from one stock, and the attempts that lose a conflict leave aborted orders. Readers with read_uncommitted
// follow the orders meanwhile, on nodes with and without a replica.
func TestReadUncommittedGetsNoLostAttemptOfAnUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, items, partitions = 3, 30, 3
		ctx, c := t.Context(), fixture.NewCluster(t, nodes)
		orders := fixture.CreateTopic(t, c.Node(1), "orders", leat.TopicConfig{Partitions: partitions, ReplicationFactor: 1})
		stocks := make(map[int]*leat.TypedTable[string, int])
		for node := 1; node <= nodes; node++ {
			var err error
			stocks[node], err = leat.OpenTable(ctx, c.Node(node), "stock", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
			require.NoError(t, err)
		}
		require.NoError(t, stocks[1].Put(ctx, "lamp", items))
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond}) // so that the attempts overlap

		reading, stop := context.WithCancel(ctx)
		defer stop()
		var readers sync.WaitGroup
		seen := make([][]string, 1+nodes)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.ConsumeTopics("orders"))
		require.NoError(t, err)
		defer client.Close()
		readers.Go(func() {
			for reading.Err() == nil {
				client.PollFetches(reading).EachRecord(func(r *kgo.Record) { seen[0] = append(seen[0], string(r.Key)) })
			}
		})
		for node := 1; node <= nodes; node++ {
			consumer := fixture.NewConsumer(t, c.Node(node), leat.Assign("orders"), leat.WithUncommitted())
			readers.Go(func() {
				for r, err := range consumer.Records(reading) {
					if err == nil {
						seen[node] = append(seen[node], string(r.Key))
					}
				}
			})
		}

		var sellers sync.WaitGroup
		sold := make(chan string, items)
		errSoldOut := errors.New("sold out")
		for node := 1; node <= nodes; node++ {
			l, stock := c.Node(node), stocks[node]
			sellers.Go(func() {
				for i := 0; ; i++ {
					order := fmt.Sprint(node, "-", i)
					err := l.Update(ctx, func(tx *leat.Tx) error {
						left, _, err := stock.GetTx(tx, "lamp")
						if err != nil || left == 0 {
							return errors.Join(err, errSoldOut)
						}
						return errors.Join(stock.PutTx(tx, "lamp", left-1), tx.Produce(leat.Record{Topic: "orders", Key: []byte(order)}))
					})
					if err != nil {
						assert.ErrorIs(t, err, errSoldOut)
						return
					}
					sold <- order
				}
			})
		}
		sellers.Wait()
		time.Sleep(10 * time.Second)
		stop()
		readers.Wait()

		var offsets leat.Offset
		for partition := range int32(partitions) {
			offsets += fixture.Bounds(t, orders, partition)[1]
		}
		require.Greater(t, int(offsets), 2*items, "some attempts were aborted, since a committed one takes at most two offsets")
		var want []string
		for range items {
			want = append(want, <-sold)
		}
		for reader, got := range seen {
			require.ElementsMatch(t, want, got, "reader %d", reader)
		}
	})
}
