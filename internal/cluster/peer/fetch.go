package peer

import (
	"context"
	"encoding/binary"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
)

// FetchRequest requests batches from a set of partitions.
type FetchRequest struct {
	// MaxWait is how long the peer may wait for a total of MinBytes to become available
	// (fetch.max.wait.ms, fetch.min.bytes).
	MaxWait  time.Duration
	MinBytes int
	// MaxBytes limits the total size of the batches, except that the first batch may exceed it
	// (fetch.max.bytes). The default and maximum is a quarter of Config.MaxResponseBytes.
	MaxBytes int
	// ReadCommitted stops before the first open transaction (isolation.level).
	ReadCommitted bool
	// Raw is storetype.Fetch.Raw.
	Raw        bool
	Partitions []FetchPartition
}

// FetchPartition is a partition to read from.
type FetchPartition struct {
	PartitionRef
	Offset base.Offset // first offset to fetch
	// LeaderEpoch is the partition's leader epoch as known to the caller, or -1 if unknown. A
	// leader with a different epoch rejects the request (KIP-320).
	LeaderEpoch base.LeaderEpoch
	// MaxBytes is like FetchRequest.MaxBytes, for this partition (max.partition.fetch.bytes). Zero
	// selects the request's limit.
	MaxBytes int
}

// Fetched is the result of a Fetch for one partition.
type Fetched struct {
	// Batches holds complete RecordBatches, as stored, in offset order. The first may start before
	// the requested offset. Only their lengths are validated; recordbatch.Verify checks the rest.
	// They share one buffer with the whole response.
	Batches [][]byte
	// Aborted lists the aborted transactions that may overlap the batches. It is set only with
	// ReadCommitted.
	Aborted       []Aborted
	HighWatermark base.Offset // -1 if the peer does not know
	LastStable    base.Offset
	LogStart      base.Offset
	// Err is an *Error, or reports an invalid batch boundary. In the latter case, Batches holds the
	// preceding batches.
	Err error
}

// Aborted is an aborted transaction. It covers the producer's batches from First up to its next
// marker.
type Aborted struct {
	ProducerID int64
	First      base.Offset
}

// Fetch reads from partitions, and may block on the peer. The results are in the order of
// r.Partitions. The error applies to the whole request, and is an *Error, ErrInvalidRequest or an
// error from Call.Wait.
func (p *Pool) Fetch(ctx context.Context, id base.NodeID, r FetchRequest) ([]Fetched, error) {
	index, err := indexTopics(id, kmsg.Fetch, r.Partitions)
	if err != nil {
		return nil, err
	}
	maxBytes := p.cfg.MaxResponseBytes / 4
	if r.MaxBytes > 0 {
		maxBytes = min(maxBytes, r.MaxBytes)
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = millis32(r.MaxWait.Milliseconds()), int32(min(max(r.MinBytes, 0), math.MaxInt32)), int32(maxBytes)
	req.SessionEpoch = -1 // no session
	if r.ReadCommitted {
		req.IsolationLevel = 1
	}
	if r.Raw {
		wire.SetRawFetch(req)
	}
	for i := range index.topics {
		t := &index.topics[i]
		topic := kmsg.NewFetchRequestTopic()
		topic.Topic, topic.TopicID = t.Topic, t.TopicID
		for _, j := range t.indexes {
			topic.Partitions = append(topic.Partitions, fetchPartition(&r.Partitions[j], maxBytes))
		}
		req.Topics = append(req.Topics, topic)
	}
	resp, err := do[*kmsg.FetchResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	return fetched(index, resp)
}

func fetchPartition(fp *FetchPartition, maxBytes int) kmsg.FetchRequestTopicPartition {
	o := kmsg.NewFetchRequestTopicPartition()
	o.Partition, o.FetchOffset, o.CurrentLeaderEpoch = fp.Partition, int64(fp.Offset), int32(fp.LeaderEpoch)
	o.PartitionMaxBytes = int32(maxBytes)
	if fp.MaxBytes > 0 {
		o.PartitionMaxBytes = int32(min(maxBytes, fp.MaxBytes))
	}
	return o
}

// fetched converts a response to results in request order.
func fetched(index *topicIndex, resp *kmsg.FetchResponse) ([]Fetched, error) {
	if err := index.from.code(resp.ErrorCode, nil); err != nil {
		return nil, err
	}
	out := make([]Fetched, len(index.requested))
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for j := range t.Partitions {
			o := &t.Partitions[j]
			k := index.match(t.Topic, t.TopicID, o.Partition, o.ErrorCode)
			if k < 0 {
				continue
			}
			f := &out[k]
			f.HighWatermark, f.LastStable, f.LogStart = base.Offset(o.HighWatermark), base.Offset(o.LastStableOffset), base.Offset(o.LogStartOffset)
			f.Err = index.from.partition(&index.requested[k], o.ErrorCode, nil, o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch)
			if f.Err == nil {
				f.Batches, f.Err = splitBatches(o.RecordBatches)
				for _, a := range o.AbortedTransactions {
					f.Aborted = append(f.Aborted, Aborted{a.ProducerID, base.Offset(a.FirstOffset)})
				}
			}
		}
	}
	return matched(index, out)
}

// splitBatches splits a response's record data into batches. It drops a truncated last batch, which
// the Kafka protocol allows.
func splitBatches(b []byte) (batches [][]byte, err error) {
	for len(b) >= recordbatch.HeaderSize {
		if length := int64(int32(binary.BigEndian.Uint32(b[8:]))); length > int64(len(b))-12 {
			break
		}
		batch, rest, err := recordbatch.Next(b)
		if err != nil {
			return batches, err
		}
		batches = append(batches, batch[:len(batch):len(batch)])
		b = rest
	}
	return batches, nil
}
