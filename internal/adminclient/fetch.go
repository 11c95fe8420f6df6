package adminclient

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// Fetch is a single Fetch request for partitions of one topic. Unlike kgo's consumer, it leaves the
// batches encoded, and shows the offsets that hold no records.
type Fetch struct {
	Topic   string
	TopicID [16]byte
	From    []Position

	// MaxBytes bounds the response, and PartitionMaxBytes each partition's share. A single batch may be larger.
	MaxBytes, PartitionMaxBytes int32
	MaxWait                     time.Duration // for the first record
	Committed                   bool          // read_committed
	Raw                         bool          // for a backup; see wire.SetRawFetch
	Retry                       bool          // repeat the request after a connection error
	Lookup                      bool          // only the first record counts, and the broker may replace its batch by that record's wire.Digest
}

// Position is an offset in a partition.
type Position struct {
	Partition int32
	Offset    int64
}

// Send sends the request to the partitions' leader. The result may omit partitions, and each partition
// has its own error code.
func (f *Fetch) Send(ctx context.Context, client *kgo.Client, leader int32) ([]kmsg.FetchResponseTopicPartition, error) {
	send := client.Broker(int(leader)).Request
	if f.Retry {
		send = client.Broker(int(leader)).RetriableRequest
	}
	result, err := send(ctx, f.request())
	if err != nil {
		return nil, err
	}
	resp := result.(*kmsg.FetchResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil || len(resp.Topics) == 0 {
		return nil, err
	}
	return resp.Topics[0].Partitions, nil
}

func (f *Fetch) request() *kmsg.FetchRequest {
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic, topic.TopicID = f.Topic, f.TopicID
	for _, from := range f.From {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = from.Partition, from.Offset, f.PartitionMaxBytes
		topic.Partitions = append(topic.Partitions, p)
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = int32(f.MaxWait.Milliseconds()), 1, f.MaxBytes
	if f.Committed {
		req.IsolationLevel = 1
	}
	if f.Raw {
		wire.SetRawFetch(req)
	}
	if f.Lookup {
		wire.SetLookup(req)
	}
	req.Topics = append(req.Topics, topic)
	return req
}
