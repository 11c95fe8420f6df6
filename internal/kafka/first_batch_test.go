package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
)

func TestFirstBatchIsNotOvertaken(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 3)
	c, other := fc.nodes[0].dial(t), fc.nodes[0].dial(t)
	request := func(producer int64, sequence int32) kmsg.Request {
		return produceRequest(12, topic, 0, batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: producer, BaseSequence: sequence}, 1, "v"))
	}
	code := func(resp kmsg.Response) kafkatype.Code {
		return kafkatype.Code(resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
	}
	depose := func(deposed bool) {
		fc.mu.Lock()
		defer fc.mu.Unlock()
		fc.deposed[1] = deposed
	}

	fc.lead(topic, 0, kafkatype.NoNode)
	require.Equal(t, kafkatype.NotLeaderOrFollower, code(c.RoundTrip(request(1, 0))))
	fc.lead(topic, 0, 1)
	require.Equal(t, kafkatype.NotLeaderOrFollower, code(c.RoundTrip(request(1, 1))))
	require.Equal(t, kafkatype.None, code(c.RoundTrip(request(2, 7))), "a producer whose state has expired")
	for sequence := range int32(3) {
		c.Send(request(1, sequence))
	}
	for sequence := range int32(3) {
		require.Equal(t, kafkatype.None, code(c.Receive(request(1, sequence))))
	}

	depose(true) // the append fails, not the validation
	require.Equal(t, kafkatype.NotLeaderOrFollower, code(c.RoundTrip(request(3, 0))))
	depose(false)
	require.Equal(t, kafkatype.NotLeaderOrFollower, code(c.RoundTrip(request(3, 1))))
	require.Equal(t, kafkatype.None, code(other.RoundTrip(request(3, 0))))
	require.Equal(t, kafkatype.None, code(c.RoundTrip(request(3, 1))), "after a retry on another connection")
}
