package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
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
	Partitions []TopicPartition
}

// FetchedOffset is a group's committed offset for a partition.
type FetchedOffset struct {
	TopicPartition
	Offset      base.Offset // -1 if none
	LeaderEpoch base.LeaderEpoch
	Metadata    string
	Err         error // an *Error
}

// OffsetFetch returns a group's committed offsets, in the order of r.Partitions or, if that is nil,
// in the coordinator's order. The error is an *Error or an error from Call.Wait.
func (p *Pool) OffsetFetch(ctx context.Context, id base.NodeID, r OffsetFetchRequest) ([]FetchedOffset, error) {
	get := func(i int) *TopicPartition { return &r.Partitions[i] }
	index, err := indexTopics(len(r.Partitions), get)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = r.RequireStable
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group, g.MemberEpoch = r.Group, r.Epoch
	if r.MemberID != "" {
		g.MemberID = &r.MemberID
	}
	if r.Partitions != nil {
		g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, 0, len(index.topics)) // nil would request all topics
	}
	for i := range index.topics {
		t := kmsg.NewOffsetFetchRequestGroupTopic()
		t.Topic, t.TopicID = index.topics[i].Topic, index.topics[i].TopicID
		for _, j := range index.topics[i].indexes {
			t.Partitions = append(t.Partitions, r.Partitions[j].Partition)
		}
		g.Topics = append(g.Topics, t)
	}
	req.Groups = append(req.Groups, g)
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.OffsetFetch}
	groups := answer.(*kmsg.OffsetFetchResponse).Groups
	if len(groups) != 1 || groups[0].Group != r.Group {
		return nil, from.missing("group " + r.Group)
	}
	if err := from.group(r.Group, groups[0].ErrorCode, nil); err != nil {
		return nil, err
	}
	out := make([]FetchedOffset, len(r.Partitions))
	fill := newPartitionMatcher(from, index, len(out), get)
	for _, t := range groups[0].Topics {
		for _, o := range t.Partitions {
			f := FetchedOffset{TopicPartition: TopicPartition{t.Topic, t.TopicID, o.Partition}}
			k := -1
			if r.Partitions != nil {
				if k = fill.place(t.Topic, t.TopicID, o.Partition); k < 0 {
					continue
				}
				f.TopicPartition = r.Partitions[k]
			}
			f.Offset, f.LeaderEpoch = base.Offset(o.Offset), base.LeaderEpoch(o.LeaderEpoch)
			if o.Metadata != nil {
				f.Metadata = *o.Metadata
			}
			f.Err = from.partition(&f.TopicPartition, o.ErrorCode, nil, -1, -1)
			if k < 0 {
				out = append(out, f)
			} else {
				out[k] = f
			}
		}
	}
	if err := fill.done(); err != nil {
		return nil, err
	}
	return out, nil
}
