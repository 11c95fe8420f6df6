package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/test/appendtest"
	"github.com/leatlog/leat/internal/topic/produce"
)

// producerHost is the minimal host for a producer, with one topic.
type producerHost struct {
	node  *cluster.Node
	topic produce.Topic
}

func (p *producerHost) Topic(context.Context, string) (*produce.Topic, error) { return &p.topic, nil }
func (p *producerHost) Draining() context.Context                             { return context.Background() }
func (p *producerHost) LeadersChanged() <-chan struct{}                       { return p.node.LeadersChanged() }
func (p *producerHost) Error(_ string, _ int32, err error) error              { return err }
func (p *producerHost) Guard(_ string, fn func())                             { fn() }

func (p *producerHost) NewProducerID(ctx context.Context) (int64, error) {
	return p.node.ReserveProducerIDs(ctx)
}

// doneFunc adapts a function to a produce callback.
type doneFunc func(m produce.Metadata, err error)

func (f doneFunc) Done(_ int32, m produce.Metadata, err error) { f(m, err) }

// A remote leader rejects the batches after a retried batch as out of sequence. They are retried
// too, and everything is stored once and in order.
func TestRetriesToARemoteLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		from := c.Leader("t", 0)%3 + 1
		_, err = c.Node(from).Topic(t.Context(), "t") // waits until the node knows the topic
		require.NoError(t, err)
		h := &producerHost{node: c.at(from)}
		h.topic.Name = "t"
		h.topic.Set(&produce.State{Parts: []engine.Partition{c.partition(from, "t", 0)}, MaxMessageBytes: 1 << 20})
		id, err := h.NewProducerID(t.Context())
		require.NoError(t, err)
		labels := goroutine.NewLabels("")
		p := produce.New(produce.Config{Host: h, Appender: appendtest.NewFlaky(h.node, 1), Clock: base.SystemClock{}, Labels: &labels, Buffers: new(bufpool.Pool),
			Callouts: new(goroutine.Callouts), Metrics: new(produce.Metrics), ID: id, BatchBytes: 2000, BufferBytes: 32 << 20, DeliveryTimeout: time.Minute})
		const n = 300
		for i := range n {
			r := &engine.Record{Topic: "t", Value: fmt.Appendf(nil, "%0200d", i), Timestamp: time.Now()}
			require.NoError(t, p.Add(t.Context(), r, doneFunc(func(m produce.Metadata, err error) {
				if err != nil || m.Offset != base.Offset(i) {
					t.Errorf("record %d: %+v %v", i, m, err)
				}
			}), produce.Callback))
		}
		require.NoError(t, p.Close())
		for i, r := range readAll(t, c.Node(1), "t", n) {
			require.Equal(t, fmt.Sprintf("%0200d", i), string(r.Value))
		}
	})
}
