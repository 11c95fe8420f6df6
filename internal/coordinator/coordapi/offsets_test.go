package coordapi_test

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// A client abandons a commit and its connection, and commits again on a new connection. The commit
// that arrives late on the old connection is not applied and gets no response.
func TestLateCommitOnAbandonedConnection(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	commit := func(offset int64) *kmsg.OffsetCommitRequest {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Offset = offset
		topic := kmsg.NewOffsetCommitRequestTopic()
		topic.Topic, topic.Partitions = "t", []kmsg.OffsetCommitRequestTopicPartition{p}
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Version, req.Group, req.Topics = 8, "g", []kmsg.OffsetCommitRequestTopic{topic}
		return req
	}
	pooled, former, later := kafkatest.Dial(t, addr), kafkatest.Dial(t, addr), kafkatest.Dial(t, addr)
	require.Zero(t, former.RoundTrip(commit(5)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
	require.Zero(t, later.RoundTrip(commit(9)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
	// A waiting fetch delays the commit until the broker has also received the connection's close.
	former.Send(&kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1,
		Topics: []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1}}}}})
	former.Send(commit(6))
	require.NoError(t, former.Conn.(*net.TCPConn).CloseWrite())
	former.AwaitClosed()
	got, err := log.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.EqualValues(t, 9, got[leat.TopicPartition{Topic: "t"}].Offset)
	require.Zero(t, pooled.RoundTrip(commit(6)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, "a client that is alive")
}
