package kafka

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// listRequest returns a ListOffsets request for a timestamp in each of the partitions.
func listRequest(version int16, timestamp int64, topic *fakeTopic, partitions ...int32) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = version
	lt := kmsg.NewListOffsetsRequestTopic()
	lt.Topic = topic.name
	for _, n := range partitions {
		lp := kmsg.NewListOffsetsRequestTopicPartition()
		lp.Partition, lp.Timestamp = n, timestamp
		lt.Partitions = append(lt.Partitions, lp)
	}
	req.Topics = append(req.Topics, lt)
	return req
}

// whenLookedUp registers fn to be called on each offset lookup by timestamp.
func (fc *fakeCluster) whenLookedUp(fn func()) {
	fc.mu.Lock()
	fc.lookUp = fn
	fc.mu.Unlock()
}

// A duplicated partition is never looked up, wherever it appears in the request.
func TestListOffsetsRejectsDuplicates(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 2, 1)
	c := fc.nodes[0].dial(t)
	c.produce(topic, 0, 1)
	c.produce(topic, 1, 1)
	var lookups atomic.Int32
	fc.whenLookedUp(func() { lookups.Add(1) })
	req := listRequest(1, 1, topic, 0, 1, 0)
	req.Topics = append(req.Topics, listRequest(1, 1, topic, 0).Topics...)
	resp := ask[*kmsg.ListOffsetsResponse](c, req)
	require.EqualValues(t, 1, lookups.Load())
	for i, want := range []kafkatype.Code{kafkatype.InvalidRequest, kafkatype.None, kafkatype.InvalidRequest} {
		require.EqualValues(t, want, resp.Topics[0].Partitions[i].ErrorCode)
	}
	require.Zero(t, resp.Topics[0].Partitions[1].Offset)
	require.EqualValues(t, kafkatype.InvalidRequest, resp.Topics[1].Partitions[0].ErrorCode)
}

// A special timestamp from a later Kafka version is rejected with UNSUPPORTED_VERSION.
func TestListOffsetsUnknownSpecialTimestamp(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	req := listRequest(1, 1, fc.addTopic(t, "t", 1, 1), 0)
	req.Topics[0].Partitions[0].Timestamp = -7
	resp := ask[*kmsg.ListOffsetsResponse](fc.nodes[0].dial(t), req)
	require.EqualValues(t, kafkatype.UnsupportedVersion, resp.Topics[0].Partitions[0].ErrorCode)
}

// A lookup holds one of the decompressors, and no further lookup starts once the listener is
// closed.
func TestListOffsetsHoldsDecompressor(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 3, 1)
	c, server := fc.nodes[0].dial(t), fc.nodes[0].server
	free, lookups := make(chan int, 1), 0
	fc.whenLookedUp(func() {
		lookups++
		free <- len(server.decompressors)
	})
	ask[*kmsg.ListOffsetsResponse](c, listRequest(1, 1, topic, 0))
	require.Equal(t, cap(server.decompressors)-1, <-free)
	require.Len(t, server.decompressors, cap(server.decompressors))

	ended := make(chan struct{})
	fc.whenLookedUp(func() {
		lookups++
		server.Close()
		close(ended)
	})
	c.Send(listRequest(1, 1, topic, 0, 1, 2))
	<-ended
	server.wg.Wait()
	require.Equal(t, 2, lookups)
}
