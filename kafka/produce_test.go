package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An acks=1 request is acknowledged before the batch is durable, unless flush.messages=1.
func TestFlushMessages(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	c := fc.nodes[0].dial(t)
	for _, tt := range []struct {
		name  string
		flush bool
		acks  int16
		early bool
	}{{"a", false, 1, true}, {"b", true, 1, false}, {"c", false, -1, false}, {"d", true, -1, false}} {
		topic := fc.addTopic(t, tt.name, 1, 1)
		topic.flush = tt.flush
		req := produceRequest(12, topic, 0, testBatch(t, 1, 100))
		req.Acks = tt.acks
		require.Zero(t, ask[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0].ErrorCode)
		fc.mu.Lock()
		require.Equal(t, tt.early, fc.early, "flush %v, acks %d", tt.flush, tt.acks)
		fc.mu.Unlock()
	}
}

// Rules is comparable in the released API, which docs/api.txt does not show.
var _ map[Rules]bool
