package records

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestTimeMatchesNoMarker(t *testing.T) {
	t.Run("standalone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := fixture.New(t)
			addr, dial := leattest.ServeKafkaInMemory(t, fixture.Server(l))
			testTimeMatchesNoMarker(t, addr, kgo.Dialer(dial), l)
		})
	})
	t.Run("cluster", func(t *testing.T) { // two of the nodes have no replica, and ask the leader
		synctest.Test(t, func(t *testing.T) {
			c := fixture.NewCluster(t, 3)
			testTimeMatchesNoMarker(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), c.Node(1), c.Node(2), c.Node(3))
		})
	})
}

func testTimeMatchesNoMarker(t *testing.T, addr string, dialer kgo.Opt, logs ...*leat.Log) {
	ctx, old := t.Context(), time.Now().Add(-time.Hour)
	fixture.CreateTopic(t, logs[0], "t", leat.TopicConfig{Partitions: 1, ReplicationFactor: 1})
	client := kafkatest.Client(t, addr, dialer, kafkatest.AwaitPartitions(), kgo.TransactionalID("id"))
	for i := range 3 { // a record at each even offset, and a marker with the current time after it
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "t", Timestamp: old.Add(time.Duration(i) * time.Minute)}).FirstErr())
		require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
	}
	time.Sleep(time.Second) // a cluster writes the markers after the response

	for _, l := range logs {
		for after, want := range map[time.Duration]leat.Offset{0: 0, time.Second: 2, 2 * time.Minute: 4, 3 * time.Minute: 6} {
			got, found, err := fixture.Partition(t, l, "t", 0).OffsetForTime(ctx, old.Add(after))
			require.NoError(t, err)
			require.Equal(t, want, got, after)
			require.Equal(t, want == 6, found.IsZero(), after)
			reset, err := l.ResetGroupOffsets(ctx, "g", leat.AtTime(old.Add(after)), "t")
			require.NoError(t, err)
			require.Equal(t, want, reset[leat.TopicPartition{Topic: "t"}], after)
		}
		c := fixture.NewConsumer(t, l, leat.Assign("t"))
		require.NoError(t, c.SeekToTime(ctx, old.Add(2*time.Minute)))
		var offsets []leat.Offset
		for r, err := range c.RecordsToEnd(ctx) {
			require.NoError(t, err)
			offsets = append(offsets, r.Offset)
		}
		require.Equal(t, []leat.Offset{4}, offsets)
	}

	// Kafka's clients get Kafka's response.
	listed, err := kadm.NewClient(client).ListOffsetsAfterMilli(ctx, old.Add(2*time.Minute).UnixMilli(), "t")
	require.NoError(t, err)
	require.EqualValues(t, 1, listed["t"][0].Offset)
	listed, err = kadm.NewClient(client).ListMaxTimestampOffsets(ctx, "t")
	require.NoError(t, err)
	require.EqualValues(t, 1, listed["t"][0].Offset%2)
}
