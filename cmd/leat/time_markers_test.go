package main

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestCommandsStartAtNoMarker(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, leattest.New(t))
	in, _ := leatOn(t, brokers)
	in("", "topic", "create", "t", "-p", "1")
	client := kafkatest.Client(t, brokers, kafkatest.AwaitPartitions(), kgo.TransactionalID("id"))
	old := time.Now().Add(-24 * time.Hour).Truncate(time.Second)
	for i := range 4 { // a record of yesterday and a marker of today each
		require.NoError(t, client.BeginTransaction())
		record := &kgo.Record{Topic: "t", Value: []byte(strconv.Itoa(i)), Timestamp: old.Add(time.Duration(i) * time.Minute)}
		require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
	}
	third := old.Add(2 * time.Minute).Format(time.RFC3339)

	reset := parse[resetGroup](t, in("", "group", "reset", "g", "--topic", "t", "--to-time", third, "--json"))
	require.EqualValues(t, 4, reset.Partitions[0].After)
	for _, flags := range [][]string{{}, {"--exit-at-end"}, {"--partition", "0"}, {"--group", "new"}} {
		require.Equal(t, "2\n3\n", in("", append([]string{"consume", "t", "--since", third, "--count", "2"}, flags...)...), flags)
	}
}
