package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// OffsetFetchRequest requests a group's committed offsets.
type OffsetFetchRequest struct {
	Group string
	// MemberID and Epoch identify the requesting member (KIP-848). They are "" and -1 for a
	// non-member.
	MemberID string
	Epoch    int32
	// RequireStable waits for open transactions (KIP-447).
	RequireStable bool
	// Partitions lists the partitions to fetch. Nil selects all that have a committed offset.
	Partitions []PartitionRef
}

// FetchedOffset is a group's committed offset for a partition.
type FetchedOffset struct {
	PartitionRef
	Offset      base.Offset // -1 if none
	LeaderEpoch base.LeaderEpoch
	Metadata    string
	Err         error // an *Error
}

// OffsetFetch returns a group's committed offsets, in the order of r.Partitions or, if that is nil,
// in the coordinator's order. The error is an *Error or an error from Call.Wait.
func (p *Pool) OffsetFetch(ctx context.Context, id base.NodeID, r OffsetFetchRequest) ([]FetchedOffset, error) {
	index, err := indexTopics(id, kmsg.OffsetFetch, r.Partitions)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = r.RequireStable
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group, g.MemberID, g.MemberEpoch = r.Group, wire.Nullable(r.MemberID), r.Epoch
	if r.Partitions != nil {
		g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, 0, len(index.topics)) // nil would request all topics
	}
	for _, t := range index.topics {
		g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: t.numbers})
	}
	req.Groups = append(req.Groups, g)
	resp, err := do[*kmsg.OffsetFetchResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Groups) != 1 || resp.Groups[0].Group != r.Group {
		return nil, index.from.missingGroup(r.Group)
	}
	if err := index.from.group(r.Group, resp.Groups[0].ErrorCode, nil); err != nil {
		return nil, err
	}
	out := make([]FetchedOffset, len(r.Partitions))
	for _, t := range resp.Groups[0].Topics {
		for _, o := range t.Partitions {
			f := FetchedOffset{Offset: base.Offset(o.Offset), LeaderEpoch: base.LeaderEpoch(o.LeaderEpoch), Metadata: wire.String(o.Metadata)}
			if r.Partitions == nil {
				f.PartitionRef = PartitionRef{t.Topic, t.TopicID, o.Partition}
				f.Err = index.from.partition(&f.PartitionRef, o.ErrorCode, nil, -1, -1)
				out = append(out, f)
			} else if k := index.match(t.Topic, t.TopicID, o.Partition, o.ErrorCode); k >= 0 {
				f.PartitionRef, f.Err = r.Partitions[k], index.errs[k]
				out[k] = f
			}
		}
	}
	return matched(index, out)
}
