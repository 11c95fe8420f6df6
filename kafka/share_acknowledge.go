package kafka

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire"
)

// shareAcknowledge applies a share group member's acknowledgements, and responds once they are durable.
func shareAcknowledge(ctx context.Context, c *conn, req *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	resp := kmsg.NewPtrShareAcknowledgeResponse()
	fail := func(err error) kmsg.Response {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	s, err := newShareCall(ctx, c, req.GroupID, req.MemberID)
	if err != nil {
		return fail(err)
	}
	if req.ShareSessionEpoch == sessionEpochFirst {
		return fail(errorf(InvalidShareSessionEpoch, "only ShareFetch opens a share session"))
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			batches := make([]ackBatch, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				batches[i] = ackBatch(b)
			}
			s.name(sharePlace{t.TopicID, p.Partition}, batches)
		}
	}
	if err := s.open(req.ShareSessionEpoch); err != nil {
		return fail(err)
	}
	defer s.close(req.ShareSessionEpoch)
	s.prepare(ctx, s.parts, req.IsRenewAck)
	s.exchange(ctx)

	resp.AcquisitionLockTimeoutMillis = s.lockMillis
	leaders := make(map[int32]struct{})
	for _, parts := range byTopic(s.parts) {
		t := kmsg.ShareAcknowledgeResponseTopic{TopicID: parts[0].topicID}
		for _, p := range parts {
			o := kmsg.ShareAcknowledgeResponseTopicPartition{Partition: p.number}
			o.ErrorCode, o.ErrorMessage = s.describe(cmp.Or(p.ackErr, p.err))
			o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch = s.leader(p, o.ErrorCode, leaders)
			t.Partitions = append(t.Partitions, o)
		}
		resp.Topics = append(resp.Topics, t)
	}
	for _, n := range c.endpoints(leaders) {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint{NodeID: n.ID, Host: n.Host, Port: n.Port, Rack: wire.Nullable(n.Rack)})
	}
	return resp
}

// ackBatch acknowledges a range of offsets, with one type for all or one for each.
type ackBatch = kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch

// ackGap is the type for an acquired offset at which the client has found no record.
const ackGap = 0

// convertAcks validates the acknowledgements of one partition. renews is the request's IsRenewAck.
func convertAcks(batches []ackBatch, renews, renewable bool) (acks []queue.Ack, err error) {
	for i, b := range batches {
		each := len(b.AcknowledgeTypes) != 1
		switch {
		case b.FirstOffset < 0 || b.LastOffset < b.FirstOffset || i > 0 && b.FirstOffset <= batches[i-1].LastOffset:
			return nil, errorf(InvalidRequest, "acknowledged offsets %d to %d are out of order", b.FirstOffset, b.LastOffset)
		case each && int64(len(b.AcknowledgeTypes)-1) != b.LastOffset-b.FirstOffset:
			return nil, errorf(InvalidRequest, "offsets %d to %d have %d acknowledgement types", b.FirstOffset, b.LastOffset, len(b.AcknowledgeTypes))
		}
		for j, number := range b.AcknowledgeTypes {
			a := queue.Ack{First: base.Offset(b.FirstOffset) + base.Offset(j), Last: base.Offset(b.LastOffset), Type: queue.AckType(number)}
			if each {
				a.Last = a.First
			}
			switch {
			case number == ackGap: // every acquired offset has a record, which must not vanish silently
				a.Type, a.Error = queue.Reject, "acknowledged as a gap"
			case a.Type < queue.Accept || a.Type > queue.Renew:
				return nil, errorf(InvalidRequest, "unknown acknowledgement type %d", number)
			case a.Type == queue.Renew && !renews:
				return nil, errorf(InvalidRequest, "renewing a lock needs IsRenewAck")
			case a.Type == queue.Renew && !renewable:
				return nil, errorf(InvalidRecordState, "the group does not allow renewing locks (share.renew.acknowledge.enable)")
			}
			if j > 0 && number == b.AcknowledgeTypes[j-1] {
				acks[len(acks)-1].Last = a.Last
			} else {
				acks = append(acks, a)
			}
		}
	}
	return acks, nil
}
