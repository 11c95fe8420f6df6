package peer

import (
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// Metadata is a peer's view of the cluster.
type Metadata struct {
	ClusterID  string
	Controller base.NodeID // 0 if none is known
	Brokers    []Broker
	Topics     []TopicMetadata // in request order
}

// Broker is a node as advertised to clients.
type Broker struct {
	Node base.NodeID
	Host string
	Port uint16
	Rack string
}

// TopicMetadata describes a topic, or holds the error for it.
type TopicMetadata struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions []PartitionMetadata // in the peer's order
	Err        error               // an *Error
}

// PartitionMetadata describes a partition and its replicas.
type PartitionMetadata struct {
	Partition     int32
	Leader        base.NodeID // 0 if there is none
	LeaderEpoch   base.LeaderEpoch
	Replicas, ISR []base.NodeID
	Err           error // an *Error
}

// Metadata requests metadata for the named topics, without creating them. The error is an *Error or
// an error from Call.Wait.
func (p *Pool) Metadata(ctx context.Context, id base.NodeID, topics ...string) (*Metadata, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = make([]kmsg.MetadataRequestTopic, 0, len(topics)) // nil would request all topics
	asked := make(map[string]int, len(topics))
	for _, name := range topics {
		if _, again := asked[name]; again || name == "" {
			return nil, fmt.Errorf("%w: empty or duplicate topic name %q", ErrInvalidRequest, name)
		}
		asked[name] = len(req.Topics)
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &name
		req.Topics = append(req.Topics, t)
	}
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.Metadata}
	resp := answer.(*kmsg.MetadataResponse)
	if err := from.code(resp.ErrorCode, nil); err != nil {
		return nil, err
	}
	m := &Metadata{Controller: nodeID(resp.ControllerID), Topics: make([]TopicMetadata, len(topics))}
	if resp.ClusterID != nil {
		m.ClusterID = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		if b.NodeID <= 0 || b.Port < 0 || b.Port > math.MaxUint16 {
			return nil, fmt.Errorf("%w: node %d returned an invalid broker: id %d, port %d", ErrMalformed, id, b.NodeID, b.Port)
		}
		broker := Broker{Node: nodeID(b.NodeID), Host: b.Host, Port: uint16(b.Port)}
		if b.Rack != nil {
			broker.Rack = *b.Rack
		}
		m.Brokers = append(m.Brokers, broker)
	}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic == nil {
			return nil, from.missing("a topic name")
		}
		k, ok := asked[*t.Topic]
		if !ok {
			return nil, fmt.Errorf("%w: response from node %d to Metadata has unexpected or duplicate topic %q", ErrMalformed, id, *t.Topic)
		}
		delete(asked, *t.Topic)
		m.Topics[k] = topicMetadata(from, t)
	}
	for name := range asked {
		return nil, from.missing(fmt.Sprintf("topic %q", name))
	}
	return m, nil
}

func topicMetadata(from responseErrors, t *kmsg.MetadataResponseTopic) TopicMetadata {
	m := TopicMetadata{Name: *t.Topic, ID: t.TopicID, Internal: t.IsInternal,
		Err: from.partition(&TopicPartition{Topic: *t.Topic, Partition: -1}, t.ErrorCode, nil, -1, -1)}
	for i := range t.Partitions {
		o := &t.Partitions[i]
		m.Partitions = append(m.Partitions, PartitionMetadata{Partition: o.Partition, Leader: nodeID(o.Leader), LeaderEpoch: base.LeaderEpoch(o.LeaderEpoch),
			Replicas: nodeIDs(o.Replicas), ISR: nodeIDs(o.ISR),
			Err: from.partition(&TopicPartition{Topic: *t.Topic, Partition: o.Partition}, o.ErrorCode, nil, -1, -1)})
	}
	return m
}

// nodeID converts a protocol broker ID to a NodeID, mapping -1 (none) to 0.
func nodeID(id int32) base.NodeID { return base.NodeID(max(id, 0)) }

func nodeIDs(ids []int32) []base.NodeID {
	out := make([]base.NodeID, len(ids))
	for i, id := range ids {
		out[i] = nodeID(id)
	}
	return out
}
