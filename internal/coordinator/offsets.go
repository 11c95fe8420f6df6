package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// OffsetCommit is the offset to commit for one partition.
type OffsetCommit struct {
	// Topic is the topic's name; ID, if not zero, must be that topic's.
	Topic     string
	ID        TopicID
	Partition int32
	// Offset is that of the next record to read: the last processed one plus one. Clients of
	// Kafka say by a negative one that there is none; it is kept, and told, as it is. Within
	// this process it is refused.
	Offset base.Offset
	// LeaderEpoch is that of the last processed record's leader; -1 for unknown.
	LeaderEpoch base.LeaderEpoch
	// Metadata is a string of the member's, at most Options.OffsetMetadataMaxBytes
	// bytes.
	Metadata string
}

// CheckOffset refuses a negative offset, with an *OffsetError.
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
	// Member and Epoch are the committing member's, Epoch that of its last
	// heartbeat, or in a classic group the generation. Epoch negative, or Member empty and
	// Epoch zero: not by a member, which is allowed as long as the group has none.
	Member string
	Epoch  int32
	// Generation says that Epoch can only be that of the classic protocol: one that speaks
	// KIP-848 is refused with ErrStaleMemberEpoch.
	Generation bool
	// InstanceID is group.instance.id of a static member; empty: not checked.
	InstanceID string
	Offsets    []OffsetCommit
	Origin     Origin
	// Producer commits within its transaction (Kafka's TxnOffsetCommit): the offsets are pending
	// until EndTransaction. A request with Epoch -1 and without Member and InstanceID is allowed then
	// even if the group has members (KIP-447). nil: they count at once.
	Producer *Producer
	// Beside is what the Log of the group stores together with the offsets, all or nothing; nil for
	// nothing. What it is the Log knows. It does not go with Producer.
	Beside any
}

// PartitionResult is what became of one partition of a request.
type PartitionResult struct {
	Topic     string
	ID        TopicID
	Partition int32
	// Err is nil, or an *OffsetError; the other partitions are not affected.
	Err error
}

// CommitOffsets commits offsets. It returns once they are durable, with one result
// for each offset of the request, in its order. Commits to one group partition that
// arrive together share an append.
//
// An error concerns the whole request, and then nothing was committed:
// *MemberError with ErrUnknownMember, ErrStaleMemberEpoch, ErrIllegalGeneration,
// ErrRebalanceInProgress (the assignment of this generation is not there yet) or
// ErrFencedInstance, *GroupError, *RequestError, *LateError; within a transaction also
// ErrProducerEpoch and ErrTransactionEnded. After ErrNotAvailable, ErrNotCoordinator and ctx's
// error the outcome is open.
//
// With CommitRequest.Beside an error of one offset is one of the request, unless its topic is gone,
// and so is the Log's refusal of what goes along.
func (c *Coordinator) CommitOffsets(ctx context.Context, req CommitRequest) ([]PartitionResult, error) {
	if req.Producer != nil {
		return c.commitPending(ctx, &req)
	}
	if req.Beside != nil {
		return c.commitBeside(ctx, &req)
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
		return t.commit(req.Group, req.Member, by, req.Offsets)
	})
}

// ResetRequest sets offsets of a group without members.
type ResetRequest struct {
	Group   string
	Offsets []OffsetCommit
}

// ResetOffsets sets the offsets of a group that has no members, or does not exist
// yet, and otherwise fails with a *GroupError of ErrNonEmptyGroup. It is what
// kafka-consumer-groups --reset-offsets does. For the rest it is CommitOffsets.
func (c *Coordinator) ResetOffsets(ctx context.Context, req ResetRequest) ([]PartitionResult, error) {
	if err := checkGroupID(req.Group); err != nil {
		return nil, err
	}
	return submit(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		if g := t.groups[req.Group]; g != nil && g.occupied() {
			return nil, g.nonEmpty()
		}
		return t.commit(req.Group, "", nil, req.Offsets)
	})
}

func (g *group) nonEmpty() error {
	return &GroupError{Group: g.id, State: g.state(), Detail: fmt.Sprintf("it has %d", g.size()), Err: ErrNonEmptyGroup}
}

// mayCommit fences. Nobody but a member commits to a group that has members: with its
// current epoch, or with an earlier one if it has had the partitions since then (KIP-1251).
// Such a commit was sent before the member learned of its new epoch.
func (t *tx) mayCommit(g *group, req *CommitRequest) error {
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
	if (errors.Is(err, ErrStaleMemberEpoch) || errors.Is(err, ErrIllegalGeneration)) && t.hasSince(g.members[req.Member], req) {
		return nil
	}
	return err
}

// hasSince reports whether the member has had all partitions of the request since the epoch
// of the request, or longer.
func (t *tx) hasSince(m *member, req *CommitRequest) bool {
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

// checkMember refuses a request about offsets that is not from a current member.
// g may be nil.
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

// commit emits what can be committed, or nothing if that is too much at once.
func (t *tx) commit(group, member string, by *committer, offsets []OffsetCommit) ([]PartitionResult, error) {
	results, records, err := t.offsetRecords(group, member, by, offsets)
	for _, r := range records {
		t.emit(r)
	}
	return results, err
}

// offsetRecords returns the records of what can be committed. member is the one that commits, or empty.
func (t *tx) offsetRecords(group, member string, by *committer, offsets []OffsetCommit) ([]PartitionResult, []*offsetRecord, error) {
	if t.groups[group] == nil && len(t.groups) >= t.opts.MaxGroups {
		return nil, nil, &GroupError{Group: group, State: StateDead,
			Detail: fmt.Sprintf("the partition has %d groups", len(t.groups)), Err: ErrGroupMaxSize}
	}
	results := make([]PartitionResult, len(offsets))
	records := make([]*offsetRecord, 0, len(offsets))
	size := 0
	for i, o := range offsets {
		topic, err := t.checkOffset(group, member, by, &o)
		results[i] = PartitionResult{Topic: o.Topic, ID: topic.ID, Partition: o.Partition, Err: err}
		if err != nil {
			results[i].ID = o.ID
			continue
		}
		r := &offsetRecord{group, o.Topic, o.Partition, &offsetValue{offset: int64(o.Offset), leaderEpoch: int32(o.LeaderEpoch),
			metadata: o.Metadata, commitMs: t.nowMs(), topicID: topic.ID, by: by, local: by == nil}}
		records = append(records, r)
		size += len(group) + len(o.Topic) + len(o.Metadata) + 60 + recordOverheadBytes
	}
	if size > t.opts.MaxBatchBytes {
		return nil, nil, &RequestError{"Offsets", fmt.Sprintf("at most %d bytes as records, these are %d: commit them in parts",
			t.opts.MaxBatchBytes, size)}
	}
	return results, records, nil
}

func (t *tx) checkOffset(group, member string, by *committer, o *OffsetCommit) (Topic, error) {
	refuse := func(kind error, format string, args ...any) (Topic, error) {
		return Topic{}, &OffsetError{Group: group, Topic: o.Topic, Partition: o.Partition, Err: kind, Detail: fmt.Sprintf(format, args...)}
	}
	topic, ok := t.opts.Topics.Topic(o.Topic)
	switch {
	case !ok || len(o.Topic) > maxStringBytes:
		return refuse(ErrUnknownTopicOrPartition, "the topic does not exist")
	case o.ID != (TopicID{}) && o.ID != topic.ID:
		return refuse(ErrUnknownTopicOrPartition, "the topic of that id is gone, its name is that of %v", topic.ID)
	case o.ID == (TopicID{}) && t.groups[group].readsFormer(member, o.Topic, topic.ID):
		return refuse(ErrUnknownTopicOrPartition, "the member reads one of that name that is gone")
	case o.Partition < 0 || o.Partition >= topic.Partitions:
		return refuse(ErrUnknownTopicOrPartition, "the topic has %d partitions", topic.Partitions)
	case o.Offset < 0 && by == nil:
		return Topic{}, o.CheckOffset(group)
	case o.LeaderEpoch < -1:
		return refuse(ErrInvalidRequest, "leader epoch %d is below -1", o.LeaderEpoch)
	case len(o.Metadata) > t.opts.OffsetMetadataMaxBytes:
		return refuse(ErrOffsetMetadataTooLarge, "it has %d bytes, offset.metadata.max.bytes is %d",
			len(o.Metadata), t.opts.OffsetMetadataMaxBytes)
	}
	return topic, nil
}

// readsFormer reports whether a member of KIP-848's protocol has partitions of a topic that was
// deleted, and whose name is that of another one now: it has not heard of that yet. g may be nil.
func (g *group) readsFormer(member, name string, now TopicID) bool {
	if g == nil || g.members[member] == nil {
		return false
	}
	c := g.members[member].current
	if c.assigned[now] != nil {
		return false
	}
	for _, has := range []partitionSet{c.assigned, c.revoking} {
		for id := range has {
			if id != now && g.names[id] == name {
				return true
			}
		}
	}
	return false
}

// FetchRequest asks for committed offsets (Kafka's OffsetFetch).
type FetchRequest struct {
	Group string
	// Member and Epoch are checked if Member is not empty and the group is one of KIP-848's
	// protocol, or was one and is gone.
	Member string
	Epoch  int32
	// Partitions are those asked for; nil: all that have a committed offset.
	Partitions []TopicPartitions
	// RequireStable refuses offsets that an open transaction may change, see CommittedOffset.Err.
	RequireStable bool
}

// CommittedOffset is the committed offset of one partition.
type CommittedOffset struct {
	Topic     string
	ID        TopicID
	Partition int32
	// Offset is that of the next record to read; negative, as a rule -1: none is committed.
	Offset base.Offset
	// LeaderEpoch is -1 when unknown.
	LeaderEpoch base.LeaderEpoch
	Metadata    string
	// CommittedAt is when it was committed; zero if it was not.
	CommittedAt time.Time
	// Err is nil, or an *OffsetError of ErrUnstableOffset: then there is no offset here. Ask again,
	// in this process when Watch tells of news.
	Err error
}

// FetchOffsets returns committed offsets, durable ones: those asked for in the
// request's order, or all ordered by topic and partition. A group that does not
// exist has none. An offset committed for a topic that was deleted since, perhaps
// recreated, is none. It fails with a *MemberError of ErrUnknownMember or
// ErrStaleMemberEpoch.
func (c *Coordinator) FetchOffsets(ctx context.Context, req FetchRequest) ([]CommittedOffset, error) {
	if err := checkOffsetsGroupID(req.Group); err != nil {
		return nil, err
	}
	return look(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]CommittedOffset, error) { return t.fetch(&req) })
}

func (t *tx) fetch(req *FetchRequest) ([]CommittedOffset, error) {
	g := t.groups[req.Group]
	if req.Member != "" && (g == nil && req.Epoch > 0 || g != nil && g.protocol() == ProtocolConsumer) {
		if err := g.checkMember(req.Group, req.Member, "", req.Epoch); err != nil {
			return nil, err
		}
	}
	out := []CommittedOffset{}
	add := func(k offsetKey, id TopicID, v *offsetValue) {
		o := CommittedOffset{Topic: k.topic, ID: id, Partition: k.partition, Offset: base.NoOffset, LeaderEpoch: -1}
		if req.RequireStable && g.unstable(k, id) {
			g.awaited = true
			o.Err = &OffsetError{Group: req.Group, Topic: k.topic, Partition: k.partition, Err: ErrUnstableOffset,
				Detail: "ask again when it has ended"}
		} else if v != nil {
			o.Offset, o.LeaderEpoch, o.Metadata = base.Offset(v.offset), base.LeaderEpoch(v.leaderEpoch), v.metadata
			o.CommittedAt = time.UnixMilli(v.commitMs)
		}
		out = append(out, o)
	}
	if req.Partitions == nil {
		if g == nil {
			return out, nil
		}
		all := g.sortedOffsets()
		out = slices.Grow(out, len(all))
		for _, k := range all {
			if topic, ok := t.opts.Topics.Topic(k.topic); ok && g.offsets[k] != nil && g.offsets[k].of(topic.ID) {
				add(k, topic.ID, g.offsets[k])
			}
		}
		return out, nil
	}
	for _, tp := range req.Partitions {
		topic, ok := t.opts.Topics.Topic(tp.Topic)
		if tp.ID != (TopicID{}) && tp.ID != topic.ID {
			ok, topic.ID = false, tp.ID
		}
		for _, p := range tp.Partitions {
			k := offsetKey{tp.Topic, p}
			var v *offsetValue
			if ok && g != nil {
				if v = g.offsets[k]; v != nil && !v.of(topic.ID) {
					v = nil
				}
			}
			add(k, topic.ID, v)
		}
	}
	return out, nil
}

// DeleteRequest removes committed offsets (Kafka's OffsetDelete).
type DeleteRequest struct {
	Group string
	// Partitions are named by Topic; ID is not looked at.
	Partitions []TopicPartitions
	Origin     Origin
}

// DeleteOffsets removes committed offsets, and what open transactions have committed so far, of
// topics that no member of the group subscribes to. The results are in the request's order, partition by partition; a
// partition without an offset is no error, one that does not exist is. It fails with a *GroupError of
// ErrGroupNotFound, or of ErrNonEmptyGroup for a classic group with members that are
// not consumers.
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
		for _, tp := range req.Partitions {
			topic, _ := t.opts.Topics.Topic(tp.Topic)
			for _, p := range tp.Partitions {
				r := PartitionResult{Topic: tp.Topic, ID: tp.ID, Partition: p}
				switch {
				case p < 0 || p >= topic.Partitions:
					r.Err = &OffsetError{Group: g.id, Topic: tp.Topic, Partition: p, Err: ErrUnknownTopicOrPartition,
						Detail: fmt.Sprintf("the topic has %d partitions", topic.Partitions)}
				case every || subscribed[tp.Topic]:
					r.Err = &OffsetError{Group: g.id, Topic: tp.Topic, Partition: p, Err: ErrGroupSubscribedToTopic,
						Detail: fmt.Sprintf("the group has %d members", g.size())}
				case g.has(offsetKey{tp.Topic, p}):
					records = append(records, &offsetRecord{g.id, tp.Topic, p, nil})
					size += len(req.Group) + len(tp.Topic) + 10 + recordOverheadBytes
				}
				out = append(out, r)
			}
		}
		if size > t.opts.MaxBatchBytes {
			return nil, &RequestError{"DeleteRequest.Partitions",
				fmt.Sprintf("at most %d bytes as records, these are %d: delete in parts", t.opts.MaxBatchBytes, size)}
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
