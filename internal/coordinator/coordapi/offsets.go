package coordapi

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/wire"
)

func (b *Server) commitOffsets(ctx context.Context, c kafka.Client, req *kmsg.OffsetCommitRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetCommitResponse()
	var list []coordinator.OffsetCommit
	var codes []*int16 // error codes, parallel to list
	var all []*int16
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	for i := range req.Topics {
		t, o := &req.Topics[i], &resp.Topics[i]
		o.Topic, o.TopicID = t.Topic, t.TopicID
		o.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
		name := t.Topic
		if req.Version >= 10 {
			name = ""
			if found := b.TopicName(t.TopicID); found != "" {
				name = found
			}
		}
		for j := range t.Partitions {
			p, op := &t.Partitions[j], &o.Partitions[j]
			op.Partition = p.Partition
			all = append(all, &op.ErrorCode)
			if name == "" && req.Version >= 10 {
				op.ErrorCode = int16(kafkatype.UnknownTopicID)
				continue
			}
			list = append(list, coordinator.OffsetCommit{Topic: name, ID: t.TopicID, Partition: p.Partition,
				Offset: base.Offset(p.Offset), LeaderEpoch: base.LeaderEpoch(max(p.LeaderEpoch, -1)), Metadata: wire.String(p.Metadata)})
			codes = append(codes, &op.ErrorCode)
		}
	}
	fail := func(err error) kmsg.Response {
		code := b.Code(err)
		if code == kafkatype.StaleMemberEpoch && req.Version < 9 {
			code = kafkatype.UnsupportedVersion // KIP-848
		}
		for _, c := range all {
			*c = int16(code)
		}
		return resp
	}
	co, err := b.Coordinator(ctx, req.Group, true)
	if err != nil {
		return fail(err)
	}
	for part := range coordinator.CommitParts(req.Group, list) {
		var results []coordinator.PartitionResult
		err := unlessAbandoned(c, func(a base.Arrival) (err error) {
			results, err = co.CommitOffsets(ctx, coordinator.CommitRequest{Group: req.Group, Member: req.MemberID,
				Epoch: req.Generation, Generation: req.Version < 9, InstanceID: wire.String(req.InstanceID), Offsets: part,
				Origin: origin(c, a), Sequence: wire.CommitSequence(&req.UnknownTags)})
			return err
		})
		if errors.Is(err, coordinator.ErrLate) {
			return nil
		}
		if err != nil {
			return fail(err)
		}
		for _, r := range results {
			*codes[0] = int16(b.Code(r.Err))
			codes = codes[1:]
		}
	}
	return resp
}

// wantedOffsets are the partitions of one topic in an OffsetFetch request.
type wantedOffsets struct {
	topic      string
	id         [16]byte
	partitions []int32
}

// fetchGroupOffsets fetches the offsets of one group. all is set for a request without a topic
// list.
func (b *Server) fetchGroupOffsets(ctx context.Context, req coordinator.FetchRequest, all bool, want []wantedOffsets) ([]coordinator.CommittedOffset, error) {
	co, err := b.Coordinator(ctx, req.Group, false)
	if err != nil {
		return nil, err
	}
	if !all {
		req.Partitions = []coordinator.TopicPartitions{}
	}
	for _, w := range want {
		req.Partitions = append(req.Partitions, coordinator.TopicPartitions{Topic: w.topic, ID: w.id, Partitions: w.partitions})
	}
	if co != nil {
		return co.FetchOffsets(ctx, req)
	}
	if req.Member != "" {
		return nil, &coordinator.MemberError{Group: req.Group, Member: req.Member, Epoch: req.Epoch, Current: -1, Err: coordinator.ErrUnknownMember}
	}
	var none []coordinator.CommittedOffset
	for _, t := range req.Partitions {
		for _, p := range t.Partitions {
			none = append(none, coordinator.CommittedOffset{Topic: t.Topic, ID: t.ID, Partition: p, Offset: base.NoOffset, LeaderEpoch: -1})
		}
	}
	return none, nil
}

func (b *Server) fetchOffsets(ctx context.Context, req *kmsg.OffsetFetchRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetFetchResponse()
	if req.Version < 8 {
		var want []wantedOffsets
		for _, t := range req.Topics {
			want = append(want, wantedOffsets{topic: t.Topic, partitions: t.Partitions})
		}
		offsets, err := b.fetchGroupOffsets(ctx, coordinator.FetchRequest{Group: req.Group, RequireStable: req.RequireStable}, req.Topics == nil && req.Version >= 2, want)
		resp.ErrorCode, _ = b.errorFields(err)
		if err != nil && req.Version < 2 { // these versions report errors per partition
			for _, t := range req.Topics {
				for _, p := range t.Partitions {
					offsets = append(offsets, coordinator.CommittedOffset{Topic: t.Topic, Partition: p, Offset: base.NoOffset, LeaderEpoch: -1})
				}
			}
		}
		for _, o := range offsets {
			if n := len(resp.Topics); n == 0 || resp.Topics[n-1].Topic != o.Topic {
				t := kmsg.NewOffsetFetchResponseTopic()
				t.Topic = o.Topic
				resp.Topics = append(resp.Topics, t)
			}
			t := &resp.Topics[len(resp.Topics)-1]
			p := kmsg.NewOffsetFetchResponseTopicPartition()
			metadata := o.Metadata
			p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = o.Partition, int64(o.Offset), int32(o.LeaderEpoch), &metadata
			p.ErrorCode = cmp.Or(resp.ErrorCode, int16(b.Code(o.Err)))
			t.Partitions = append(t.Partitions, p)
		}
		return resp
	}
	seen := make(map[string]struct{}, len(req.Groups))
	var groups []*kmsg.OffsetFetchRequestGroup
	for i := range req.Groups {
		g := &req.Groups[i]
		if _, again := seen[g.Group]; !again {
			seen[g.Group] = struct{}{}
			groups = append(groups, g)
		}
	}
	resp.Groups = make([]kmsg.OffsetFetchResponseGroup, len(groups))
	fanout.Each(len(groups), func(i int) { resp.Groups[i] = b.fetchGroup(ctx, req, groups[i]) })
	return resp
}

// fetchGroup handles one group of OffsetFetch v8+. From v10 on, topics are identified by id.
func (b *Server) fetchGroup(ctx context.Context, req *kmsg.OffsetFetchRequest, g *kmsg.OffsetFetchRequestGroup) kmsg.OffsetFetchResponseGroup {
	out := kmsg.NewOffsetFetchResponseGroup()
	out.Group = g.Group
	var want []wantedOffsets
	for _, t := range g.Topics {
		w := wantedOffsets{topic: t.Topic, id: t.TopicID, partitions: t.Partitions}
		if req.Version >= 10 {
			if found := b.TopicName(t.TopicID); found != "" {
				w.topic = found
			}
		}
		want = append(want, w)
	}
	offsets, err := b.fetchGroupOffsets(ctx, coordinator.FetchRequest{Group: g.Group, Member: wire.String(g.MemberID), Epoch: g.MemberEpoch,
		RequireStable: req.RequireStable}, g.Topics == nil, want)
	out.ErrorCode, _ = b.errorFields(err)
	for _, o := range offsets {
		if n := len(out.Topics); n == 0 || out.Topics[n-1].Topic != o.Topic || out.Topics[n-1].TopicID != o.ID {
			t := kmsg.NewOffsetFetchResponseGroupTopic()
			t.Topic, t.TopicID = o.Topic, o.ID
			out.Topics = append(out.Topics, t)
		}
		t := &out.Topics[len(out.Topics)-1]
		p := kmsg.NewOffsetFetchResponseGroupTopicPartition()
		metadata := o.Metadata
		p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = o.Partition, int64(o.Offset), int32(o.LeaderEpoch), &metadata
		p.ErrorCode = int16(b.Code(o.Err))
		if req.Version >= 10 && o.Topic == "" {
			p.ErrorCode = int16(kafkatype.UnknownTopicID)
		}
		t.Partitions = append(t.Partitions, p)
	}
	return out
}

func (b *Server) deleteOffsets(ctx context.Context, c kafka.Client, req *kmsg.OffsetDeleteRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetDeleteResponse()
	d := coordinator.DeleteRequest{Group: req.Group}
	for _, t := range req.Topics {
		tp := coordinator.TopicPartitions{Topic: t.Topic}
		for _, p := range t.Partitions {
			tp.Partitions = append(tp.Partitions, p.Partition)
		}
		d.Partitions = append(d.Partitions, tp)
	}
	co, err := b.Coordinator(ctx, req.Group, false)
	var results []coordinator.PartitionResult
	switch {
	case err != nil:
	case co == nil:
		err = coordinator.UnknownGroup(req.Group)
	default:
		err = unlessAbandoned(c, func(a base.Arrival) (err error) {
			d.Origin = origin(c, a)
			results, err = co.DeleteOffsets(ctx, d)
			return err
		})
	}
	if errors.Is(err, coordinator.ErrLate) {
		return nil
	}
	resp.ErrorCode, _ = b.errorFields(err)
	for _, r := range results {
		if n := len(resp.Topics); n == 0 || resp.Topics[n-1].Topic != r.Topic {
			t := kmsg.NewOffsetDeleteResponseTopic()
			t.Topic = r.Topic
			resp.Topics = append(resp.Topics, t)
		}
		t := &resp.Topics[len(resp.Topics)-1]
		p := kmsg.NewOffsetDeleteResponseTopicPartition()
		p.Partition, p.ErrorCode = r.Partition, int16(b.Code(r.Err))
		t.Partitions = append(t.Partitions, p)
	}
	return resp
}
