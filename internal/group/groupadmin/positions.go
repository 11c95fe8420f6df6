package groupadmin

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// Positions calls found with the offset from which each consumer group reads each of its partitions: the committed
// offset, or 0 if a member subscribes to a partition that has none.
func (a *Admin) Positions(ctx context.Context, found func(base.TopicPartition, base.Offset)) error {
	groups, err := a.List(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups {
		if !readsAtOffsets(g) {
			continue
		}
		d, err := a.Describe(ctx, g.Group)
		if errors.Is(err, coordinator.ErrGroupNotFound) {
			continue // deleted since the listing
		} else if err != nil {
			return err
		}
		committed, err := a.Offsets(ctx, g.Group)
		if err != nil {
			return err
		}
		for tp, c := range committed {
			found(tp, c.Offset)
		}
		for _, m := range d.Members {
			if aggregatestate.IsElection(g.Group, m.Topics...) {
				continue
			}
			for _, tp := range append(a.partitionsOf(m.Topics), Flatten(m.Assigned)...) {
				found(tp, committed[tp].Offset)
			}
		}
	}
	return nil
}

// EachOffset calls found with the committed offsets of all consumer groups, in order. Unlike List, it changes no group.
// unsubscribed means that the group has members, and that they read only other topics.
func (a *Admin) EachOffset(ctx context.Context, found func(group string, tp base.TopicPartition, at base.Offset, unsubscribed bool)) error {
	c, err := a.Groups.Service(ctx, false)
	if c == nil {
		return err
	}
	groups, err := c.ListGroups(ctx, coordinator.ListFilter{})
	if err != nil {
		return err
	}
	for _, g := range groups {
		if !readsAtOffsets(g) {
			continue
		}
		committed, _, err := coordhost.FetchCommitted(ctx, c, coordinator.FetchRequest{Group: g.Group}, nil)
		if err != nil {
			return err
		}
		var d coordinator.GroupDescription
		if g.State != coordinator.StateEmpty && !mirrorstate.IsMirrorGroup(g.Group) { // a mirror's subscription only elects it
			d, err = c.DescribeGroup(ctx, g.Group)
		}
		if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
			return err
		}
		for _, tp := range sortedKeys(committed) {
			found(g.Group, tp, committed[tp].Offset, isUnsubscribed(d.Members, tp.Topic))
		}
	}
	return nil
}

// isUnsubscribed reports whether there are members, and none of them may read a topic. A classic member has no Topics
// during a rebalance.
func isUnsubscribed(members []coordinator.MemberDescription, topic string) bool {
	mayRead := func(m coordinator.MemberDescription) bool {
		return len(m.Topics) == 0 || m.TopicRegex != "" || slices.Contains(m.Topics, topic)
	}
	return len(members) > 0 && !slices.ContainsFunc(members, mayRead)
}

// readsAtOffsets reports whether a group's offsets are the positions of readers. A queue has none, and those of a
// mirror on its target only carry checkpoints.
func readsAtOffsets(g coordinator.GroupListing) bool {
	return g.Protocol != coordinator.ProtocolShare && !strings.HasPrefix(g.Group, mirrorstate.TargetPrefix)
}

func (a *Admin) partitionsOf(topics []string) (all []base.TopicPartition) {
	for _, name := range topics {
		if t := a.Catalog.Topic(name); t != nil {
			for _, p := range t.Partitions() {
				all = append(all, p.Name())
			}
		}
	}
	return all
}
