package coordinator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// GroupListing is one entry in the result of ListGroups.
type GroupListing struct {
	Group    string
	State    State
	Protocol Protocol
	// ProtocolType is "consumer" for a KIP-848 group, "share" for a share group, and the members'
	// protocol type for a classic group. It is empty for a group that only stores offsets.
	ProtocolType string
}

// ListFilter selects the groups that ListGroups returns. Empty fields match all groups.
type ListFilter struct {
	States    []State
	Protocols []Protocol
}

// ListGroups returns the groups that this node coordinates, ordered by id. It
// loads each partition of __consumer_offsets that this node leads and has not
// loaded yet.
func (c *Coordinator) ListGroups(ctx context.Context, filter ListFilter) ([]GroupListing, error) {
	list, _, err := c.ListCoordinated(ctx, filter)
	return list, err
}

// ListCoordinated is like ListGroups but also returns the partitions that the list covers,
// ascending and never nil. A partition that the caller believes this node leads may already have
// another leader.
func (c *Coordinator) ListCoordinated(ctx context.Context, filter ListFilter) (list []GroupListing, of []int32, err error) {
	lists, errs := make([][]GroupListing, c.opts.Partitions), make([]error, c.opts.Partitions)
	var asked errgroup.Group
	asked.SetLimit(listConcurrency)
	for p := range c.opts.Partitions {
		asked.Go(func() error {
			lists[p], errs[p] = submitRead(ctx, c, p, func(t *tx) ([]GroupListing, error) { return t.list(filter), nil })
			return nil
		})
	}
	_ = asked.Wait() // errors are in errs
	list, of = []GroupListing{}, []int32{}
	for p, failed := range errs {
		switch {
		case failed == nil:
			list, of = append(list, lists[p]...), append(of, int32(p))
		case !errors.Is(failed, ErrNotCoordinator):
			err = cmp.Or(err, failed)
		}
	}
	slices.SortFunc(list, func(a, b GroupListing) int { return strings.Compare(a.Group, b.Group) })
	return list, of, err
}

// listConcurrency is the number of partitions that ListCoordinated reads concurrently. A partition
// that is not loaded yet blocks on its log.
const listConcurrency = 8

func (t *tx) list(filter ListFilter) []GroupListing {
	var some []GroupListing
	add := func(l GroupListing) {
		if (filter.States == nil || slices.Contains(filter.States, l.State)) &&
			(filter.Protocols == nil || slices.Contains(filter.Protocols, l.Protocol)) {
			some = append(some, l)
		}
	}
	for id, g := range t.groups {
		add(GroupListing{Group: id, State: g.state(), Protocol: g.protocol(), ProtocolType: g.protocolType()})
	}
	for id, g := range t.shares {
		add(GroupListing{Group: id, State: g.state(), Protocol: ProtocolShare, ProtocolType: string(ProtocolShare)})
	}
	return some
}

// GroupDescription is the result of DescribeGroup.
type GroupDescription struct {
	Group    string
	State    State
	Protocol Protocol
	// ProtocolType is as in GroupListing.
	ProtocolType string
	// Epoch is the group epoch, and AssignmentEpoch the group epoch for which the target assignment
	// was computed. In a classic group they are the current generation and the generation of the
	// last assignment.
	Epoch, AssignmentEpoch int32
	// Assignor is the server-side assignor in use. In a classic group it is the selected protocol,
	// or empty unless the group is stable.
	Assignor string
	// Partition is the group's partition of __consumer_offsets.
	Partition int32
	// EmptySince is when the last member left. It is zero if the group has members or never had
	// any.
	EmptySince time.Time
	// Members are ordered by id.
	Members []MemberDescription
}

// MemberDescription is one member of a GroupDescription.
type MemberDescription struct {
	Member, InstanceID, Rack string
	ClientID, ClientHost     string
	// Classic is true for a classic member of a KIP-848 group.
	Classic bool
	// Epoch is the member epoch, or StaticLeaveEpoch if a static member has left temporarily. For a
	// classic member it is the generation.
	Epoch int32
	// State of a classic member is MemberStable while the group is stable, and MemberUnreleased
	// otherwise.
	State MemberState
	// Topics are the subscribed topics, ascending. TopicRegex, if not empty, subscribes to further
	// topics.
	Topics           []string
	TopicRegex       string
	RebalanceTimeout time.Duration
	SessionTimeout   time.Duration
	// Assigned are the partitions that the member may consume, Revoking those that it must still
	// revoke, and Target its target assignment. In a classic group Target equals Assigned; both,
	// and Topics, are set only for consumers and only while the group is stable.
	Assigned, Revoking, Target []TopicPartitions
	// Metadata is a classic member's metadata for the selected protocol, and Assignment its
	// assignment from the leader. Both are opaque bytes, and nil unless the group is classic and
	// stable.
	Metadata, Assignment []byte
}

// DescribeGroup describes a group. It serves Kafka's ConsumerGroupDescribe, ShareGroupDescribe and,
// for classic groups, DescribeGroups; see GroupDescription.Protocol. It fails with a *GroupError
// wrapping ErrGroupNotFound.
func (c *Coordinator) DescribeGroup(ctx context.Context, group string) (GroupDescription, error) {
	if err := checkOffsetsGroupID(group); err != nil {
		return GroupDescription{}, err
	}
	partition := c.PartitionFor(group)
	return submitRead(ctx, c, partition, func(t *tx) (GroupDescription, error) {
		if g := t.shares[group]; g != nil {
			return t.describeShare(g, partition), nil
		}
		g := t.groups[group]
		if g == nil {
			return GroupDescription{}, notFound(group)
		}
		d := GroupDescription{Group: g.id, State: g.state(), Protocol: g.protocol(), Epoch: g.epoch(),
			AssignmentEpoch: g.assignmentEpoch, Assignor: t.preferred(g), Partition: partition}
		d.ProtocolType = g.protocolType()
		if ms := g.emptyMs(); ms != 0 {
			d.EmptySince = time.UnixMilli(ms)
		}
		if g.protocol() == ProtocolClassic {
			t.describeClassic(g, &d)
			return d, nil
		}
		for _, id := range g.sortedMembers() {
			m := g.members[id]
			d.Members = append(d.Members, MemberDescription{
				Member: id, InstanceID: m.meta.instanceID, Rack: m.meta.rack,
				ClientID: m.meta.clientID, ClientHost: m.meta.clientHost,
				Classic: m.usesClassic(), Epoch: m.current.epoch, State: m.current.state, Topics: slices.Clone(m.meta.topics), TopicRegex: m.meta.regex,
				RebalanceTimeout: m.rebalanceTimeout(), SessionTimeout: m.sessionTimeout,
				Assigned: g.named(m.current.assigned), Revoking: g.named(m.current.revoking), Target: g.named(g.target[id]),
			})
		}
		return d, nil
	})
}

// DeleteGroup deletes a group and its offsets (Kafka's DeleteGroups). It fails with a *GroupError
// wrapping ErrGroupNotFound, or ErrNonEmptyGroup if the group has members. Deleting a group with
// very many offsets takes several appends; if an append fails, call DeleteGroup again. The same
// holds if a partition leader fails to delete the state of a share group.
func (c *Coordinator) DeleteGroup(ctx context.Context, group string, from Origin) error {
	if err := checkOffsetsGroupID(group); err != nil {
		return err
	}
	for first := true; ; first = false {
		done, err := submit(ctx, c, c.PartitionFor(group), func(t *tx) (bool, error) {
			g := t.groups[group]
			if g == nil {
				if !first {
					return true, nil
				}
				if t.shares[group] != nil {
					return false, errShareGroup
				}
				return false, notFound(group)
			}
			if g.occupied() {
				return false, g.nonEmpty()
			}
			if err := t.checkOrigin(group, from, g.hasInherited()); err != nil {
				return false, err
			}
			return t.deleteGroup(g), nil
		})
		if errors.Is(err, errShareGroup) {
			return c.deleteShareGroup(ctx, group, from)
		}
		if done || err != nil {
			return err
		}
	}
}

// errShareGroup tells DeleteGroup that the group is a share group.
var errShareGroup = errors.New("the group is a share group")

// deleteGroup emits as many of an empty group's tombstones as fit in the cycle. It reports whether
// the group is fully deleted.
func (t *tx) deleteGroup(g *group) bool {
	for _, k := range g.sortedOffsets() {
		if t.bytes > t.opts.MaxBatchBytes {
			return false
		}
		t.emit(&offsetRecord{g.id, k.Topic, k.Partition, nil})
	}
	t.clearConsumer(g)
	t.clearClassic(g)
	t.drop(g) // a group that only had offsets has no group record
	return true
}

// clearConsumer deletes the KIP-848 state of a group without members.
func (t *tx) clearConsumer(g *group) {
	for _, id := range slices.Sorted(maps.Keys(g.target)) {
		t.emit(&targetMemberRecord{g.id, id, nil})
	}
	if g.assignmentEpoch != 0 {
		t.emit(&targetRecord{g.id, nil})
	}
	if g.meta != nil {
		t.emit(&groupRecord{g.id, nil})
	}
}
