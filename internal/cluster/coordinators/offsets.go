package coordinators

import (
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
)

// CommitInUpdate commits group offsets within a transaction, all or none. An offset of a deleted
// topic is skipped.
func (g *Groups) CommitInUpdate(ctx context.Context, id string, p txn.Producer, all *coordinator.CommitRequest) (err error) {
	for part := range coordinator.CommitParts(all.Group, all.Offsets) {
		req := *all
		req.Offsets = part
		var done []coordinator.PartitionResult
		err = g.do(ctx, req.Group, func(ctx context.Context, coord *coordinator.Coordinator) error {
			done, err = g.commitPendingHere(ctx, coord, p, req)
			return err
		}, func(ctx context.Context, node base.NodeID) error {
			done, err = g.commitPendingAt(ctx, node, peer.Transaction{TransactionalID: id, ProducerID: p.ID, Epoch: p.Epoch}, req)
			return err
		})
		if errors.Is(err, coordinator.ErrIllegalGeneration) { // how transactional producers see a stale member epoch
			err = &coordinator.MemberError{Group: req.Group, Epoch: req.Epoch, Current: -1, Err: coordinator.ErrStaleMemberEpoch}
		}
		if err != nil {
			return err
		}
		for _, r := range done {
			if r.Err != nil && !errors.Is(r.Err, coordinator.ErrUnknownTopicOrPartition) {
				return r.Err
			}
		}
	}
	return nil
}

func (g *Groups) commitPendingHere(ctx context.Context, coord *coordinator.Coordinator, p txn.Producer, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	in, err := g.GroupPartition(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	stored := in.Here()
	if stored == nil {
		return nil, coordinator.ErrNotCoordinator
	}
	_, ended := stored.Transaction(p.ID)
	req.Producer = &coordinator.Producer{ID: p.ID, Epoch: p.Epoch, Ended: ended}
	return coord.CommitOffsets(ctx, req)
}

// commitPendingAt is commitAt within a transaction. TxnOffsetCommit carries no topic ids, so
// deleted topics are filtered out here.
func (g *Groups) commitPendingAt(ctx context.Context, node base.NodeID, t peer.Transaction, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	k := peer.CommitRequest{Group: req.Group, Epoch: req.Epoch, MemberID: req.Member, InstanceID: req.InstanceID, Sequence: req.Sequence}
	if req.Member == "" {
		k.Epoch = -1
	}
	results := make([]coordinator.PartitionResult, len(req.Offsets))
	var sent []int
	for i, o := range req.Offsets {
		results[i] = coordinator.PartitionResult{Topic: o.Topic, ID: o.ID, Partition: o.Partition}
		now := g.core.Topic(o.Topic)
		if now == nil || o.ID != (coordinator.TopicID{}) && o.ID != coordinator.TopicID(now.ID) {
			results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: o.Topic, Partition: o.Partition, Detail: "topic was deleted", Err: coordinator.ErrUnknownTopicOrPartition}
			continue
		}
		results[i].Err = o.CheckOffset(req.Group)
		if results[i].Err != nil {
			return results, nil
		}
		sent = append(sent, i)
		k.Offsets = append(k.Offsets, peer.CommitOffset{PartitionRef: peer.PartitionRef{Topic: o.Topic, Partition: o.Partition},
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
	}
	if len(sent) == 0 {
		return results, nil
	}
	errs, err := g.core.Peers.TxnOffsetCommit(ctx, node, t, k)
	if err != nil {
		return nil, err
	}
	for j, i := range sent {
		if errs[j] == nil {
			continue
		}
		err := groupErrorOf(req.Group, errs[j])
		if !errors.Is(err, coordinator.ErrUnknownTopicOrPartition) {
			return nil, err // any other error fails the whole commit
		}
		results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: req.Offsets[i].Topic, Partition: req.Offsets[i].Partition, Err: err}
	}
	return results, nil
}

func (g *Groups) commitAt(ctx context.Context, node base.NodeID, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	k := peer.CommitRequest{Group: req.Group, Epoch: req.Epoch, MemberID: req.Member, InstanceID: req.InstanceID, Sequence: req.Sequence}
	if req.Member == "" {
		k.Epoch = -1
	}
	results := make([]coordinator.PartitionResult, len(req.Offsets))
	var sent []int
	for i, o := range req.Offsets {
		results[i] = coordinator.PartitionResult{Topic: o.Topic, ID: o.ID, Partition: o.Partition}
		if err := o.CheckOffset(req.Group); err != nil { // the peer would accept it, as it does from Kafka clients
			results[i].Err = err
			continue
		}
		sent = append(sent, i)
		k.Offsets = append(k.Offsets, peer.CommitOffset{PartitionRef: g.name(o.Topic, o.ID, o.Partition),
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
	}
	if len(sent) == 0 {
		return results, nil
	}
	errs, err := g.core.Peers.OffsetCommit(ctx, node, k)
	if err != nil {
		return nil, err
	}
	for j, i := range sent {
		if errs[j] == nil {
			continue
		}
		err := groupErrorOf(req.Group, errs[j])
		if isRequestLevelError(err) {
			return nil, err
		}
		o := &req.Offsets[i]
		results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: o.Topic, Partition: o.Partition, Err: err}
	}
	return results, nil
}

// isRequestLevelError reports whether err is a request-level error, which Kafka's protocol repeats
// for each partition.
func isRequestLevelError(err error) bool {
	var m *coordinator.MemberError
	var gr *coordinator.GroupError
	moved := errors.Is(err, coordinator.ErrNotCoordinator) || errors.Is(err, coordinator.ErrNotAvailable)
	return moved || errors.As(err, &m) || errors.As(err, &gr) || errors.Is(err, coordinator.ErrIllegalGeneration) || errors.Is(err, coordinator.ErrRebalanceInProgress)
}

func (g *Groups) fetchAt(ctx context.Context, node base.NodeID, req *coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	k := peer.OffsetFetchRequest{Group: req.Group, MemberID: req.Member, Epoch: req.Epoch, RequireStable: req.RequireStable}
	if req.Member == "" {
		k.Epoch = -1
	}
	if req.Partitions != nil {
		k.Partitions = []peer.PartitionRef{}
	}
	for _, t := range req.Partitions {
		for _, p := range t.Partitions {
			k.Partitions = append(k.Partitions, g.name(t.Topic, t.ID, p))
		}
	}
	if k.Partitions != nil && len(k.Partitions) == 0 {
		return nil, nil
	}
	got, err := g.core.Peers.OffsetFetch(ctx, node, k)
	if err != nil {
		return nil, err
	}
	offsets := make([]coordinator.CommittedOffset, 0, len(got))
	for _, o := range got {
		var rejected error
		if o.Err != nil {
			rejected = groupErrorOf(req.Group, o.Err)
		}
		if errors.Is(rejected, coordinator.ErrUnknownTopicOrPartition) {
			rejected = nil // o.Offset already means "no offset"
		} else if rejected != nil && !errors.Is(rejected, coordinator.ErrUnstableOffset) {
			return nil, o.Err
		}
		c := coordinator.CommittedOffset{Topic: cmp.Or(o.Topic, g.topicName(o.TopicID)), ID: o.TopicID, Partition: o.Partition,
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata, Err: rejected}
		offsets = append(offsets, c)
	}
	return offsets, nil
}
