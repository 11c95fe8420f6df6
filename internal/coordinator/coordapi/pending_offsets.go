package coordapi

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/wire"
)

// commitPendingOffsets handles TxnOffsetCommit (KIP-98, KIP-447). The offsets take effect if the
// producer's transaction commits.
func (b *Server) commitPendingOffsets(ctx context.Context, c kafka.Client, req *kmsg.TxnOffsetCommitRequest) kmsg.Response {
	resp := kmsg.NewPtrTxnOffsetCommitResponse()
	var list []coordinator.OffsetCommit
	var codes []*int16 // error codes, parallel to list
	resp.Topics = make([]kmsg.TxnOffsetCommitResponseTopic, len(req.Topics))
	for i := range req.Topics {
		t, o := &req.Topics[i], &resp.Topics[i]
		o.Topic = t.Topic
		o.Partitions = make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(t.Partitions))
		for j := range t.Partitions {
			p, op := &t.Partitions[j], &o.Partitions[j]
			op.Partition = p.Partition
			list = append(list, coordinator.OffsetCommit{Topic: t.Topic, Partition: p.Partition,
				Offset: base.Offset(p.Offset), LeaderEpoch: base.LeaderEpoch(max(p.LeaderEpoch, -1)), Metadata: wire.String(p.Metadata)})
			codes = append(codes, &op.ErrorCode)
		}
	}
	var results []coordinator.PartitionResult
	err := unlessAbandoned(c, func(a base.Arrival) (err error) {
		results, err = b.commitPending(ctx, req, coordinator.CommitRequest{Group: req.Group, Member: req.MemberID, Epoch: req.Generation,
			InstanceID: wire.String(req.InstanceID), Offsets: list, Origin: origin(c, a), Sequence: wire.CommitSequence(&req.UnknownTags)})
		return err
	})
	if errors.Is(err, coordinator.ErrLate) {
		return nil
	}
	for i, code := range codes {
		if err != nil {
			*code = int16(b.pendingCode(req.Version, err))
		} else {
			*code = int16(b.Code(results[i].Err))
		}
	}
	return resp
}

// pendingCode returns the code that Kafka uses for a request-level error of TxnOffsetCommit.
func (b *Server) pendingCode(version int16, err error) kafkatype.Code {
	switch code := b.Code(err); {
	case code == kafkatype.ProducerFenced:
		return kafkatype.InvalidProducerEpoch
	case code == kafkatype.TransactionAbortable && version < 4: // KIP-890
		return kafkatype.InvalidTxnState
	default:
		return code
	}
}

// commitPending verifies that the transaction is open and commits the offsets. If the transaction
// ended in between, it retries once, since a new one may be open.
func (b *Server) commitPending(ctx context.Context, req *kmsg.TxnOffsetCommitRequest, commit coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	if len(commit.Offsets) == 0 {
		return nil, nil
	}
	if req.Group == "" {
		return nil, b.CheckGroup(req.Group)
	}
	co, err := b.Coordinator(ctx, req.Group, true)
	if err != nil {
		return nil, err
	}
	for again := false; ; again = true {
		ended, err := b.Verify(ctx, co.PartitionFor(req.Group), req)
		if err != nil {
			return nil, err
		}
		commit.Producer = &coordinator.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch, Ended: ended}
		results, err := commitParts(ctx, co, commit)
		if again || !errors.Is(err, coordinator.ErrTransactionEnded) {
			return results, err
		}
	}
}

// commitParts commits the offsets in as many requests as needed. After an error, some of them may
// be committed.
func commitParts(ctx context.Context, co *coordinator.Coordinator, commit coordinator.CommitRequest) (results []coordinator.PartitionResult, err error) {
	for part := range coordinator.CommitParts(commit.Group, commit.Offsets) {
		commit.Offsets = part
		done, err := co.CommitOffsets(ctx, commit)
		if err != nil {
			return nil, err
		}
		results = append(results, done...)
	}
	return results, nil
}
