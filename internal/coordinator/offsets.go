package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// OffsetCommit is the offset to commit for one partition.
type OffsetCommit struct {
	// Topic is the topic name. ID, if not zero, must match the topic.
	Topic     string
	ID        TopicID
	Partition int32
	// Offset is the offset of the next record to consume: the last processed offset plus one. Kafka
	// clients use a negative value for "no offset", which is stored and returned unchanged. A
	// negative value from an in-process caller is rejected.
	Offset base.Offset
	// LeaderEpoch is the leader epoch of the last processed record, or -1 if unknown.
	LeaderEpoch base.LeaderEpoch
	// Metadata is an application-defined string of at most Options.OffsetMetadataMaxBytes bytes.
	Metadata string
}

// CheckOffset returns an *OffsetError if the offset is negative.
func (o *OffsetCommit) CheckOffset(group string) error {
	if o.Offset >= 0 {
		return nil
	}
	return &OffsetError{Group: group, Topic: o.Topic, Partition: o.Partition, Err: ErrInvalidRequest,
		Detail: fmt.Sprintf("offset %d is negative", o.Offset)}
}

// CommitRequest commits offsets (Kafka's OffsetCommit).
type CommitRequest struct {
	Group string
	// Member and Epoch identify the committing member. Epoch is from its last heartbeat, or is the
	// generation in a classic group. A negative Epoch, or zero with an empty Member, marks a commit
	// by a non-member, which is allowed only while the group has no members.
	Member string
	Epoch  int32
	// Generation is set if Epoch can only be a classic generation. A commit by a KIP-848 member
	// then fails with ErrStaleMemberEpoch.
	Generation bool
	// InstanceID is a static member's group.instance.id. If empty, it is not checked.
	InstanceID string
	Offsets    []OffsetCommit
	Origin     Origin
	// Sequence, if not 0, grows with each commit of the member; see commitOrder.
	Sequence uint64
	// Producer, if not nil, makes the commit part of its transaction (Kafka's TxnOffsetCommit): the
	// offsets are pending until EndTransaction. Such a request may have Epoch -1 and no Member or
	// InstanceID even if the group has members (KIP-447).
	Producer *Producer
	// Payload, if not nil, is data that the group's Log stores atomically with the offsets. It is
	// opaque to the coordinator and cannot be combined with Producer.
	Payload any
}

// PartitionResult is the result for one partition of a request.
type PartitionResult struct {
	Topic     string
	ID        TopicID
	Partition int32
	// Err is nil or, except for a share group, an *OffsetError. It does not affect the other
	// partitions.
	Err error
}

// CommitOffsets commits offsets and returns once they are durable, with one result per offset in
// request order. Concurrent commits to one group partition share an append.
//
// An error applies to the whole request. After ErrNotAvailable, ErrNotCoordinator or ctx's error
// the outcome is unknown. After any of the following, nothing was committed: a *MemberError
// wrapping ErrUnknownMember, ErrStaleMemberEpoch, ErrIllegalGeneration, ErrRebalanceInProgress (the
// generation has no assignment yet) or ErrFencedInstance; a *GroupError, *RequestError or
// *LateError; and, in a transaction, ErrProducerEpoch or ErrTransactionEnded.
//
// With CommitRequest.Payload, the whole request also fails if the Log rejects the Payload, or
// if any offset fails for a reason other than an unknown topic or partition.
func (c *Coordinator) CommitOffsets(ctx context.Context, req CommitRequest) ([]PartitionResult, error) {
	if req.Producer != nil {
		return c.commitPending(ctx, &req)
	}
	if req.Payload != nil {
		return c.commitWithPayload(ctx, &req)
	}
	if err := checkOffsetsGroupID(req.Group); err != nil {
		return nil, err
	}
	return submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		g := t.groups[req.Group]
		if err := t.mayCommit(g, &req); err != nil {
			return nil, err
		}
		by := req.Origin.committer(req.Member)
		if err := t.checkOrder(g, by, &req); err != nil {
			return nil, err
		}
		return t.commit(&req, by)
	})
}

// ResetRequest sets the offsets of a group without members.
type ResetRequest struct {
	Group   string
	Offsets []OffsetCommit
}

// ResetOffsets sets the offsets of a group that is empty or does not exist yet, like
// kafka-consumer-groups --reset-offsets. If the group has members, it fails with a *GroupError
// wrapping ErrNonEmptyGroup. Otherwise it behaves like CommitOffsets.
func (c *Coordinator) ResetOffsets(ctx context.Context, req ResetRequest) ([]PartitionResult, error) {
	if err := checkGroupID(req.Group); err != nil {
		return nil, err
	}
	return submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		if g := t.groups[req.Group]; g != nil && g.occupied() {
			return nil, g.nonEmpty()
		}
		return t.commit(&CommitRequest{Group: req.Group, Offsets: req.Offsets}, nil)
	})
}

func (g *group) nonEmpty() error {
	return &GroupError{Group: g.id, State: g.state(), Detail: fmt.Sprintf("member count is %d", g.size()), Err: ErrNonEmptyGroup}
}

// mayCommit fences commits. If the group has members, only a member may commit. It must use its
// current epoch, or an earlier epoch since which it has owned the partitions (KIP-1251); such a
// commit was sent before the member learned its new epoch.
func (t *tx) mayCommit(g *group, req *CommitRequest) error {
	if err := t.checkNotShare(req.Group, ErrGroupNotFound); err != nil {
		return err
	}
	if (req.Epoch < 0 || req.Member == "" && req.Epoch == 0 && req.Producer == nil) && (g == nil || !g.occupied()) {
		return nil
	}
	if g != nil && g.protocol() == ProtocolClassic {
		return t.mayCommitClassic(g, req)
	}
	if g != nil && req.Generation && g.members[req.Member] != nil && !g.members[req.Member].usesClassic() {
		return &MemberError{Group: g.id, Member: req.Member, InstanceID: req.InstanceID, Epoch: req.Epoch,
			Current: g.members[req.Member].current.epoch, Err: ErrStaleMemberEpoch}
	}
	err := g.checkMember(req.Group, req.Member, req.InstanceID, req.Epoch)
	if (errors.Is(err, ErrStaleMemberEpoch) || errors.Is(err, ErrIllegalGeneration)) && t.ownedSince(g.members[req.Member], req) {
		return nil
	}
	return err
}

// ownedSince reports whether the member has owned all of the request's partitions since the
// request's epoch or earlier.
func (t *tx) ownedSince(m *member, req *CommitRequest) bool {
	c := m.current
	if req.Epoch <= 0 || req.Epoch > c.epoch {
		return false
	}
	for _, o := range req.Offsets {
		topic, _ := t.opts.Topics.Topic(o.Topic)
		tp := topicPartition{topic.ID, o.Partition}
		has := c.assigned.has(tp.topic, tp.partition) || c.revoking.has(tp.topic, tp.partition)
		if !has || c.sinceOf(tp) > req.Epoch {
			return false
		}
	}
	return true
}

// checkMember rejects an offset request that is not from a current member. g may be nil.
func (g *group) checkMember(id, memberID, instanceID string, epoch int32) error {
	e := &MemberError{Group: id, Member: memberID, InstanceID: instanceID, Epoch: epoch, Current: -1, Err: ErrUnknownMember}
	if g == nil {
		return e
	}
	if instanceID != "" {
		holder := g.members[g.static[instanceID]]
		if holder != nil && holder.id != memberID {
			e.Current, e.Err = holder.current.epoch, ErrFencedInstance
			return e
		}
	}
	m := g.members[memberID]
	if m == nil {
		return e
	}
	if epoch != m.current.epoch || epoch < 0 {
		e.Current, e.Err = m.current.epoch, ErrStaleMemberEpoch
		if m.usesClassic() {
			e.Err = ErrIllegalGeneration
		}
		return e
	}
	return nil
}

// commit emits records for the valid offsets, or nothing if they exceed the batch size.
func (t *tx) commit(req *CommitRequest, by *committer) ([]PartitionResult, error) {
	results, records, err := t.offsetRecords(req, by)
	for _, r := range records {
		t.emit(r)
	}
	return results, err
}

// offsetRecords returns the records for the request's valid offsets.
func (t *tx) offsetRecords(req *CommitRequest, by *committer) ([]PartitionResult, []*offsetRecord, error) {
	group, offsets, g := req.Group, req.Offsets, t.groups[req.Group]
	if g == nil {
		if err := cmp.Or(t.checkNotShare(group, ErrGroupNotFound), t.checkNewGroup(group)); err != nil {
			return nil, nil, err
		}
	}
	results := make([]PartitionResult, len(offsets))
	records := make([]*offsetRecord, 0, len(offsets))
	size := 0
	counts := sync.OnceValue(g.firstPartitions)
	for i, o := range offsets {
		topic, err := t.checkOffset(group, req.Member, by, &o)
		results[i] = PartitionResult{Topic: o.Topic, ID: topic.ID, Partition: o.Partition, Err: err}
		if err != nil {
			results[i].ID = o.ID
			continue
		}
		k := base.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		overtaken, err := t.isOvertaken(g, k, req)
		if err != nil {
			return nil, nil, err
		}
		if overtaken {
			continue // the result is the same as if the two had arrived in order
		}
		source := g.sourceAfter(req, k)
		r := &offsetRecord{group, o.Topic, o.Partition, &offsetValue{offset: int64(o.Offset), leaderEpoch: int32(o.LeaderEpoch),
			metadata: o.Metadata, commitMs: t.nowMs(), topicID: topic.ID, source: source, by: by, local: by == nil, order: req.order()}}
		r.value.firstPartitions = g.firstPartitionsAfter(k, topic, counts)
		records = append(records, r)
		size += len(group) + len(o.Topic) + len(o.Metadata) + 72 + recordOverheadBytes
	}
	if size > t.opts.MaxBatchBytes {
		return nil, nil, &RequestError{"Offsets", fmt.Sprintf("at most %d bytes encoded, got %d: commit them in several requests",
			t.opts.MaxBatchBytes, size)}
	}
	return results, records, nil
}

func (t *tx) checkOffset(group, member string, by *committer, o *OffsetCommit) (Topic, error) {
	reject := func(kind error, format string, args ...any) (Topic, error) {
		return Topic{}, &OffsetError{Group: group, Topic: o.Topic, Partition: o.Partition, Err: kind, Detail: fmt.Sprintf(format, args...)}
	}
	topic, ok := t.opts.Topics.Topic(o.Topic)
	switch {
	case !ok || len(o.Topic) > maxStringBytes:
		return reject(ErrUnknownTopicOrPartition, "the topic does not exist")
	case o.ID != (TopicID{}) && o.ID != topic.ID:
		return reject(ErrUnknownTopicOrPartition, "the topic with that id was deleted; the name now belongs to topic id %v", topic.ID)
	case o.ID == (TopicID{}) && t.groups[group].ownsDeletedTopic(member, o.Topic, topic.ID):
		return reject(ErrUnknownTopicOrPartition, "the member is consuming a deleted topic of the same name")
	case o.Partition < 0 || o.Partition >= topic.Partitions:
		return reject(ErrUnknownTopicOrPartition, "the topic has %d partitions", topic.Partitions)
	case o.Offset < 0 && by == nil:
		return Topic{}, o.CheckOffset(group)
	case o.LeaderEpoch < -1:
		return reject(ErrInvalidRequest, "leader epoch %d is below -1", o.LeaderEpoch)
	case len(o.Metadata) > t.opts.OffsetMetadataMaxBytes:
		return reject(ErrOffsetMetadataTooLarge, "got %d bytes, offset.metadata.max.bytes is %d",
			len(o.Metadata), t.opts.OffsetMetadataMaxBytes)
	}
	return topic, nil
}

// ownsDeletedTopic reports whether a KIP-848 member still owns partitions of a deleted topic whose
// name now belongs to the topic with id now. Such a member has not learned of the deletion yet. g
// may be nil.
func (g *group) ownsDeletedTopic(member, name string, now TopicID) bool {
	if g == nil || g.members[member] == nil {
		return false
	}
	c := g.members[member].current
	if c.assigned[now] != nil || c.revoking[now] != nil {
		return false
	}
	for _, has := range []partitionSet{c.assigned, c.revoking} {
		for id := range has {
			if was, known := g.names[id]; was == name || !known { // a new coordinator lacks the names of deleted topics
				return true
			}
		}
	}
	return false
}

// FetchRequest fetches committed offsets (Kafka's OffsetFetch).
type FetchRequest struct {
	Group string
	// Member and Epoch are checked if Member is set and the group uses KIP-848, or no longer exists
	// while Epoch is positive.
	Member string
	Epoch  int32
	// Partitions selects the partitions. Nil means all that have a committed offset.
	Partitions []TopicPartitions
	// RequireStable withholds offsets that an open transaction may change; see CommittedOffset.Err.
	RequireStable bool
}

// CommittedOffset is the committed offset of one partition.
type CommittedOffset struct {
	Topic     string
	ID        TopicID
	Partition int32
	// Offset is the offset of the next record to consume. It is negative, usually -1, if no offset
	// is committed.
	Offset base.Offset
	// LeaderEpoch is -1 if unknown.
	LeaderEpoch base.LeaderEpoch
	Metadata    string
	// CommittedAt is the commit time, or zero if the group has not committed the offset.
	CommittedAt time.Time
	// Err is nil or an *OffsetError wrapping ErrUnstableOffset, in which case there is no offset.
	// Retry; an in-process caller can wait for a signal from Watch first.
	Err error
}

// FetchOffsets returns durable committed offsets, in request order or, if the request selects all,
// ordered by topic and partition. A group that does not exist has no offsets. Offsets of a deleted
// topic are not returned, even if the topic was recreated. A partition that was added after the group's first commit
// for its topic has offset 0 until the group commits another. FetchOffsets fails with a *MemberError
// wrapping ErrUnknownMember or ErrStaleMemberEpoch.
func (c *Coordinator) FetchOffsets(ctx context.Context, req FetchRequest) ([]CommittedOffset, error) {
	if err := checkOffsetsGroupID(req.Group); err != nil {
		return nil, err
	}
	return submitRead(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]CommittedOffset, error) { return t.fetch(&req) })
}

func (t *tx) fetch(req *FetchRequest) ([]CommittedOffset, error) {
	g := t.groups[req.Group]
	if req.Member != "" && (g == nil && req.Epoch > 0 || g != nil && g.protocol() == ProtocolConsumer) {
		if err := g.checkMember(req.Group, req.Member, "", req.Epoch); err != nil {
			return nil, err
		}
	}
	if g != nil && req.Member == "" && req.Partitions != nil {
		g.announced = false
	}
	out := []CommittedOffset{}
	counts := sync.OnceValue(g.firstPartitions)
	add := func(k base.TopicPartition, topic Topic, v *offsetValue) {
		o := CommittedOffset{Topic: k.Topic, ID: topic.ID, Partition: k.Partition, Offset: base.NoOffset, LeaderEpoch: -1}
		if req.RequireStable && g.unstable(k, topic.ID) {
			g.awaited = true
			o.Err = &OffsetError{Group: req.Group, Topic: k.Topic, Partition: k.Partition, Err: ErrUnstableOffset,
				Detail: "retry after the transaction ends"}
		} else if v != nil {
			o.Offset, o.LeaderEpoch, o.Metadata = base.Offset(v.offset), base.LeaderEpoch(v.leaderEpoch), v.metadata
			o.CommittedAt = time.UnixMilli(v.commitMs)
		} else if isAdded(counts(), topic, k.Partition) {
			o.Offset = 0
		}
		out = append(out, o)
	}
	if req.Partitions == nil {
		if g == nil {
			return out, nil
		}
		all := t.withAdded(g.sortedOffsets(), counts())
		out = slices.Grow(out, len(all))
		for _, k := range all {
			if g.offsets[k].isDeletedAdded() {
				continue
			}
			topic, ok := t.opts.Topics.Topic(k.Topic)
			if v := g.offsets[k]; ok && v != nil && v.of(topic.ID) {
				add(k, topic, v)
			} else if isAdded(counts(), topic, k.Partition) {
				add(k, topic, nil)
			}
		}
		return out, nil
	}
	for _, tp := range req.Partitions {
		topic, ok := t.opts.Topics.Topic(tp.Topic)
		if tp.ID != (TopicID{}) && tp.ID != topic.ID {
			ok, topic = false, Topic{ID: tp.ID}
		}
		for _, p := range tp.Partitions {
			k := base.TopicPartition{Topic: tp.Topic, Partition: p}
			var v *offsetValue
			if ok && g != nil {
				v = g.offsets[k]
				if v != nil && !v.of(topic.ID) {
					v = nil
				}
			}
			add(k, topic, v)
		}
	}
	return out, nil
}

// DeleteRequest deletes committed offsets (Kafka's OffsetDelete).
type DeleteRequest struct {
	Group string
	// Partitions are identified by Topic; ID is ignored.
	Partitions []TopicPartitions
	Origin     Origin
}

// DeleteOffsets deletes the committed and pending offsets of topics that no member of the group
// subscribes to. It returns one result per partition, in request order. A partition without an
// offset is not an error, but an unknown partition is. DeleteOffsets fails with a *GroupError
// wrapping ErrGroupNotFound, or ErrNonEmptyGroup for a classic group whose members are not
// consumers.
func (c *Coordinator) DeleteOffsets(ctx context.Context, req DeleteRequest) ([]PartitionResult, error) {
	if err := checkClassicGroupID(req.Group); err != nil {
		return nil, err
	}
	return submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		if err := t.checkOrigin(req.Group, req.Origin, t.groups[req.Group].hasInherited()); err != nil {
			return nil, err
		}
		g := t.groups[req.Group]
		if g == nil {
			return nil, notFound(req.Group)
		}
		if c := g.classic; c != nil && c.state != StateEmpty && c.protocolType != protocolTypeConsumer {
			return nil, g.nonEmpty()
		}
		subscribed := make(map[string]bool)
		for _, topic := range g.subscribed() {
			subscribed[topic] = true
		}
		every := g.classic != nil && !g.classic.subscribed(subscribed)
		var out []PartitionResult
		var records []*offsetRecord
		size := 0
		counts := g.firstPartitions()
		for _, tp := range req.Partitions {
			topic, _ := t.opts.Topics.Topic(tp.Topic)
			for _, p := range tp.Partitions {
				r := PartitionResult{Topic: tp.Topic, ID: tp.ID, Partition: p}
				k := base.TopicPartition{Topic: tp.Topic, Partition: p}
				switch {
				case p < 0 || p >= topic.Partitions:
					r.Err = &OffsetError{Group: g.id, Topic: tp.Topic, Partition: p, Err: ErrUnknownTopicOrPartition,
						Detail: fmt.Sprintf("the topic has %d partitions", topic.Partitions)}
				case every || subscribed[tp.Topic]:
					r.Err = &OffsetError{Group: g.id, Topic: tp.Topic, Partition: p, Err: ErrGroupSubscribedToTopic,
						Detail: fmt.Sprintf("the group has %d members", g.size())}
				case g.has(k):
					records = append(records, &offsetRecord{g.id, tp.Topic, p, nil})
					size += len(req.Group) + len(tp.Topic) + 10 + recordOverheadBytes
				}
				if r.Err == nil && isAdded(counts, topic, p) {
					records = append(records, t.deletedAdded(g, k, topic))
					size += len(req.Group) + len(tp.Topic) + 72 + recordOverheadBytes
				}
				out = append(out, r)
			}
		}
		if size > t.opts.MaxBatchBytes {
			return nil, &RequestError{"DeleteRequest.Partitions",
				fmt.Sprintf("at most %d bytes encoded, got %d: delete them in several requests", t.opts.MaxBatchBytes, size)}
		}
		for _, r := range records {
			t.emit(r)
		}
		return out, nil
	})
}

func notFound(group string) error {
	return &GroupError{Group: group, State: StateDead, Err: ErrGroupNotFound}
}
