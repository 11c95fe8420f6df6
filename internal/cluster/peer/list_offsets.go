package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// Special timestamps for ListOffsets.
const (
	OffsetLatest   int64 = -1 // the high watermark
	OffsetEarliest int64 = -2 // the log start offset
	// OffsetEarliestLocal is the first offset that is not only in tiered storage (KIP-405).
	OffsetEarliestLocal int64 = -4
)

// ListOffsetsPartition requests the offset for a timestamp in a partition.
type ListOffsetsPartition struct {
	PartitionRef // must have a name; the API has no topic IDs
	// Timestamp is in Unix milliseconds, or is one of the special timestamps. No transaction marker matches a time.
	Timestamp   int64
	LeaderEpoch base.LeaderEpoch // as in FetchPartition
	// Deletions asks for ListedOffset.Deletions.
	Deletions bool

	from, to base.Offset // the range whose records to count, or an empty one
}

// LastStable requests the last stable offset from a partition's leader.
func (p *Pool) LastStable(ctx context.Context, id base.NodeID, tp PartitionRef) (base.Offset, error) {
	got, err := p.listOffsets(ctx, id, []ListOffsetsPartition{{PartitionRef: tp, Timestamp: OffsetLatest, LeaderEpoch: -1}}, 1)
	if err == nil {
		err = got[0].Err
	}
	if err != nil {
		return 0, err
	}
	return got[0].Offset, nil
}

// CountRecords requests the number of records in [from, to) from a partition's leader.
func (p *Pool) CountRecords(ctx context.Context, id base.NodeID, tp PartitionRef, from, to base.Offset, committed bool) (int64, error) {
	var isolation int8
	if committed {
		isolation = 1
	}
	got, err := p.listOffsets(ctx, id, []ListOffsetsPartition{{PartitionRef: tp, Timestamp: OffsetLatest, LeaderEpoch: -1, from: from, to: to}}, isolation)
	if err != nil {
		return 0, err
	}
	return got[0].records, got[0].Err
}

// ListedOffset is the first record at or after a timestamp.
type ListedOffset struct {
	Offset    base.Offset // -1 if there is none
	Timestamp int64       // of the record, in Unix milliseconds; -1 unless the lookup was by timestamp
	Err       error       // an *Error
	// Deletions is nil unless it was requested. A node of 0.7.0 sends none.
	Deletions *wire.Deletions

	records int64 // in the requested range
}

// ListOffsets looks up offsets on the leader of the partitions. The results are in the order of
// parts.
func (p *Pool) ListOffsets(ctx context.Context, id base.NodeID, parts []ListOffsetsPartition) ([]ListedOffset, error) {
	return p.listOffsets(ctx, id, parts, 0)
}

func (p *Pool) listOffsets(ctx context.Context, id base.NodeID, parts []ListOffsetsPartition, isolation int8) ([]ListedOffset, error) {
	index, err := indexTopics(id, kmsg.ListOffsets, parts)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID, req.IsolationLevel = -1, isolation
	req.TimeoutMillis = millis32(p.cfg.Timeout.Milliseconds())
	for i := range index.topics {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = index.topics[i].Topic
		for _, j := range index.topics[i].indexes {
			o := kmsg.NewListOffsetsRequestTopicPartition()
			o.Partition, o.Timestamp, o.CurrentLeaderEpoch = parts[j].Partition, parts[j].Timestamp, int32(parts[j].LeaderEpoch)
			if parts[j].from < parts[j].to {
				wire.AskCount(&o, int64(parts[j].from), int64(parts[j].to))
			}
			if o.Timestamp >= 0 {
				wire.SkipMarkers(&o)
			}
			if parts[j].Deletions {
				wire.AskDeletions(&o)
			}
			t.Partitions = append(t.Partitions, o)
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := do[*kmsg.ListOffsetsResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	out := make([]ListedOffset, len(parts))
	for _, t := range resp.Topics {
		for _, o := range t.Partitions {
			if k := index.match(t.Topic, [16]byte{}, o.Partition, o.ErrorCode); k >= 0 {
				out[k] = ListedOffset{Offset: base.Offset(o.Offset), Timestamp: o.Timestamp, Err: index.errs[k],
					Deletions: wire.DeletionsOf(&o), records: wire.Count(&o, int64(parts[k].to-parts[k].from))}
			}
		}
	}
	return matched(index, out)
}
