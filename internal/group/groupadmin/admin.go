// Package groupadmin lists, describes and deletes consumer groups, and reads and changes their committed offsets.
//
// Each call is a sequence of requests to the group's coordinator, which may be on another node. Calls that only
// read or delete do not create __consumer_offsets. The package has no state and no goroutines.
package groupadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Admin administers the groups of a Log. It is safe for concurrent use. The root package documents the errors of its
// methods.
type Admin struct {
	Catalog *catalog.Catalog
	Calls   *calls.Gate
	Groups  *coordhost.Groups
	Backend engine.GroupBackend
	Broker  engine.Placer
}

// List returns the groups, sorted by name. If some coordinators fail, it returns the groups of the others along
// with the error. The result is nil if the Log has never had a group.
func (a *Admin) List(ctx context.Context) ([]coordinator.GroupListing, error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	c, err := a.Groups.Service(ctx, false)
	if c == nil {
		return nil, err
	}
	list, err := c.ListGroups(ctx, coordinator.ListFilter{})
	for _, g := range list {
		if err == nil && g.State != coordinator.StateEmpty {
			err = a.Groups.Sweep(ctx, c, g.Group)
		}
	}
	if err == nil && a.Backend.GroupMembersLocal() { // list again, now that members from an earlier Open have been removed
		list, err = c.ListGroups(ctx, coordinator.ListFilter{})
	}
	if list == nil {
		list = []coordinator.GroupListing{}
	}
	return list, coordhost.MapError(err)
}

// Describe describes a group and its members.
func (a *Admin) Describe(ctx context.Context, group string) (coordinator.GroupDescription, error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return coordinator.GroupDescription{}, err
	}
	defer a.Calls.End()
	_, d, err := a.find(ctx, group)
	return d, err
}

// Delete deletes an empty group and its offsets.
func (a *Admin) Delete(ctx context.Context, group string) error {
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	c, _, err := a.find(ctx, group)
	if err != nil {
		return err
	}
	return coordhost.MapError(c.DeleteGroup(ctx, group, coordinator.Origin{}))
}

// find returns the coordinator and the description of a group that exists.
func (a *Admin) find(ctx context.Context, group string) (c engine.Groups, d coordinator.GroupDescription, err error) {
	c, err = a.Groups.Service(ctx, false)
	if err != nil {
		return nil, d, err
	}
	if err := catalog.ValidateGroupID(group); err != nil {
		return nil, d, err
	}
	if c == nil {
		return nil, d, coordinator.UnknownGroup(group)
	}
	if err := a.Groups.Sweep(ctx, c, group); err != nil {
		return nil, d, coordhost.MapError(err)
	}
	d, err = c.DescribeGroup(ctx, group)
	return c, d, coordhost.MapError(err)
}

// Flatten returns the partitions of a member's assignment, sorted.
func Flatten(list []coordinator.TopicPartitions) []base.TopicPartition {
	var tps []base.TopicPartition
	for _, t := range list {
		for _, p := range t.Partitions {
			tps = append(tps, base.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	slices.SortFunc(tps, base.TopicPartition.Compare)
	return tps
}

func sortedKeys[V any](m map[base.TopicPartition]V) []base.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), base.TopicPartition.Compare)
}
