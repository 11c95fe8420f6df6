package console_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// transact returns a function that writes one record to the topic "orders" in a transaction, so that a marker follows it.
func transact(t *testing.T, log *leat.Log) func(value string, at time.Time) {
	addr, dial := leattest.ServeKafkaInMemory(t, log)
	c := kafkatest.Client(t, addr, kgo.Dialer(dial), kafkatest.AwaitPartitions(), kgo.TransactionalID("tx"))
	return func(value string, at time.Time) {
		require.NoError(t, c.BeginTransaction())
		require.NoError(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte(value), Timestamp: at}).FirstErr())
		require.NoError(t, c.EndTransaction(t.Context(), kgo.TryCommit))
	}
}

// importOrders writes 30 orders of yesterday, a minute apart, which the group "billing" has read. It returns the time of order 20.
func importOrders(t *testing.T, log *leat.Log) (order20 string) {
	makeTopic(t, log, "orders", 1)
	write, first := transact(t, log), time.Now().UTC().Add(-day).Truncate(time.Minute)
	for i := range 30 {
		write(fmt.Sprint("order-", i), first.Add(time.Duration(i)*time.Minute))
	}
	commitOrders(t, log, 60)
	return first.Add(20 * time.Minute).Format("2006-01-02T15:04")
}

func commitOrders(t *testing.T, log *leat.Log, offset leat.Offset) {
	require.NoError(t, log.SetGroupOffsets(t.Context(), "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {Offset: offset}}))
}

func TestMarkersAreNoRecords(t *testing.T) { synctest.Test(t, testMarkersAreNoRecords) }

func testMarkersAreNoRecords(t *testing.T) {
	log := leattest.New(t)
	order20 := importOrders(t, log)
	v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))

	_, body := v.submit("group?name=billing", "name", "billing", "action", "preview", "to", "oldest")
	require.Contains(t, words(body), "orders 0 60 0 30 records reprocessed 30 ")
	_, body = v.submit("group?name=billing", "name", "billing", "action", "preview", "to", "time", "time", order20)
	require.Contains(t, words(body), "orders 0 60 40 10 records reprocessed 10 ")

	body = v.see("records?topic=orders&from=time&time=" + order20)
	require.Contains(t, body, "order-20")
	require.NotContains(t, body, "order-19")

	require.Contains(t, words(v.see("")), "1 topic with 30 records")
	require.Contains(t, words(v.see("topics")), "orders 30 ")
	require.Contains(t, words(v.see("topic?name=orders")), " 30 records, ")
}

func TestRatesCountNoMarkers(t *testing.T) { synctest.Test(t, testRatesCountNoMarkers) }

func testRatesCountNoMarkers(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "orders", 1)
	write := transact(t, log)
	v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
	for second := 1; second <= 90; second++ {
		write(strconv.Itoa(second), time.Now())
		commitOrders(t, log, leat.Offset(2*second))
		time.Sleep(time.Second)
		if second >= 60 && second%10 == 0 { // the first visit takes the rate from the records' timestamps
			require.Contains(t, words(v.see("topic?name=orders")), " 1 new per second", second)
		}
	}
	require.Contains(t, words(v.see("")), "Records stored 1/s committed by groups 1/s")
}
