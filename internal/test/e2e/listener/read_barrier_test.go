package listener

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// With acks=1, a standalone Log responds before the fsync that advances the high watermark.
func TestRequestsSeeUnsyncedAcknowledgedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, config := faultdisk.New(1), leat.Config{Dir: "log"}
		config.Machine.FS = disk.FS()
		log, err := leat.Open(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, log.Close()) })
		_, err = log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		p := kafkatest.Client(t, addr, kgo.Dialer(dial), kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		nc, err := dial(t.Context(), "tcp", addr)
		require.NoError(t, err)
		c := kafkatest.Wrap(t, nc)
		c.RoundTrip(kmsg.NewPtrMetadataRequest()) // the first one stores the cluster ID
		afterProduce := func(fsync time.Duration, req kmsg.Request) kmsg.Response {
			disk.HangSync()
			defer disk.Repair()
			require.NoError(t, p.ProduceSync(kafkatest.Context(t), &kgo.Record{Topic: "t"}).FirstErr())
			defer time.AfterFunc(fsync, disk.Repair).Stop()
			return c.RoundTrip(req)
		}

		latest := &kmsg.ListOffsetsRequest{Version: 3, Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}}}
		require.EqualValues(t, 1, afterProduce(time.Second, latest).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset)

		fetch := &kmsg.FetchRequest{Version: 4, Topics: []kmsg.FetchRequestTopic{
			{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: 2}}}}}
		require.Zero(t, afterProduce(time.Second, fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode)

		purge := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}}
		require.EqualValues(t, 3, afterProduce(time.Second, purge).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].LowWatermark)

		require.Equal(t, kerr.RequestTimedOut.Code, afterProduce(time.Hour, latest).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode)
	})
}
