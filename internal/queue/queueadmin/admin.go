package queueadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Admin creates, alters, describes and deletes queues. It is safe for concurrent use. Its caller registers each
// call with the Log, and validates the group's name.
type Admin struct {
	Catalog *catalog.Catalog
	Queues  engine.Queues
	Configs engine.Configs
	Members engine.Members
	Groups  *coordhost.Groups
	// DeleteGroup deletes a group of any kind from its coordinator.
	DeleteGroup func(ctx context.Context, group string) error

	locks sync.Map // for each key of lock that is held, a channel that its release closes
}

// Alter stores the defaults of a new queue, and the changes of alter, which may be nil.
func (a *Admin) Alter(ctx context.Context, group string, alter func(*Config)) error {
	effective, defaults, err := a.Settings(ctx, group)
	if err != nil {
		return err
	}
	changes, err := ConfigChanges(ParseConfig(effective), alter)
	if err != nil {
		return err
	}
	return a.Store(ctx, group, defaults, changes)
}

// Settings returns the properties of a queue, including the defaults that it gets if it is new.
func (a *Admin) Settings(ctx context.Context, group string) (effective, defaults map[string]string, _ error) {
	if err := a.Configs.RefreshConfigs(ctx); err != nil { // a change may look like none to a node that lags
		return nil, nil, engine.MapError(err)
	}
	stored := WithoutTopics(a.Configs.Configured(groupconfig.Resource(group)))
	defaults = Defaults(group)
	maps.DeleteFunc(defaults, func(name, _ string) bool { _, set := stored[name]; return set })
	if len(defaults) > 0 {
		if partitions, _, err := a.registeredPartitions(ctx, group); err != nil {
			return nil, nil, err
		} else if len(partitions) > 0 { // the queue is not new
			defaults = nil
		}
	}
	return overlay(defaults, stored), defaults, nil
}

// Store creates a queue if necessary, and stores the defaults that are still unset, and the changes.
func (a *Admin) Store(ctx context.Context, group string, defaults, changes map[string]string) error {
	if err := a.Register(ctx, group); err != nil || len(defaults)+len(changes) == 0 {
		return err
	}
	return engine.MapError(a.Configs.AlterConfigured(ctx, groupconfig.Resource(group), func(now map[string]string) (map[string]string, error) {
		return overlay(defaults, now, changes), nil
	}))
}

// overlay merges properties; later ones win.
func overlay(layers ...map[string]string) map[string]string {
	all := make(map[string]string)
	for _, layer := range layers {
		maps.Copy(all, layer)
	}
	return all
}

// Register creates a share group, and its state in the partitions of the topics, where they are missing.
func (a *Admin) Register(ctx context.Context, group string, topics ...string) error {
	if err := a.Queues.EnableQueues(ctx); err != nil {
		return engine.MapError(err)
	}
	c, err := a.Groups.Service(ctx, true)
	if err != nil {
		return err
	}
	named := a.versions(topics) // first, because the coordinator may miss a later change
	if err := c.RegisterShareGroup(ctx, group, topics); err != nil {
		return coordhost.MapError(err)
	}
	return a.remember(ctx, c, group, named)
}

// Delete deletes a queue's group, state and settings.
func (a *Admin) Delete(ctx context.Context, group string) error {
	unlock, err := a.lock(ctx, group)
	if err != nil {
		return err
	}
	defer unlock()
	partitions, _, err := a.registeredPartitions(ctx, group)
	if err = cmp.Or(err, a.checkExists(group, partitions)); err != nil {
		return err
	}
	// Settings outlive their group, and a consumer group may have taken the name since.
	if err := a.Register(ctx, group); err != nil {
		return err
	}
	if err := a.DeleteGroup(ctx, group); err != nil {
		return err
	}
	return engine.MapError(a.Configs.AlterConfigured(ctx, groupconfig.Resource(group), func(now map[string]string) (map[string]string, error) {
		next := WithoutTopics(now)
		for name := range new(Config).Properties() {
			delete(next, name)
		}
		return next, nil
	}))
}

// Detach deletes a queue's state in one topic.
func (a *Admin) Detach(ctx context.Context, group, topic string) error {
	pending := func(group string) []string {
		return slices.DeleteFunc(a.outdated(group), func(name string) bool { return name != topic })
	}
	if err := a.attach(ctx, group, pending); err != nil { // or another node could do so afterwards
		return err
	}
	unlock, err := a.lock(ctx, group)
	if err != nil {
		return err
	}
	defer unlock()
	partitions, err := a.Registered(ctx, group)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(partitions, func(p *catalog.Partition) bool { return p.Topic.Name == topic }) {
		if remembers(a.Configs, group, topic) { // it was deleted
			return forget(ctx, a.Configs, group, topic)
		}
		return NotRead(group, topic)
	}
	c, err := a.Groups.Service(ctx, true)
	if err != nil {
		return err
	}
	results, err := c.DeleteShareOffsets(ctx, group, []string{topic}, coordinator.Origin{})
	for _, r := range results {
		if !errors.Is(r.Err, coordinator.ErrUnknownTopicOrPartition) { // the request may have been repeated
			err = cmp.Or(err, r.Err)
		}
	}
	if err != nil {
		return coordhost.MapError(err)
	}
	return forget(ctx, a.Configs, group, topic) // the coordinator has, but this node may not know yet
}

// NotRead returns the error for a topic that is not one of a queue's.
func NotRead(group, topic string) error {
	return fmt.Errorf("leat: queue %q does not read topic %q%.0w", group, topic, engine.ErrUnknownTopic)
}

// Registered returns the partitions of a queue's topics, sorted, or ErrGroupNotFound.
func (a *Admin) Registered(ctx context.Context, group string) ([]*catalog.Partition, error) {
	partitions, complete, err := a.registeredPartitions(ctx, group)
	if err == nil && (!complete || len(partitions) == 0) { // this node may lag
		if err = engine.MapError(a.Configs.RefreshConfigs(ctx)); err == nil {
			partitions, _, err = a.registeredPartitions(ctx, group)
		}
	}
	return partitions, cmp.Or(err, a.checkExists(group, partitions))
}

// List returns the sorted names of the groups that are configured as queues or have state in a partition.
func (a *Admin) List(ctx context.Context) ([]string, error) {
	groups := make(map[string]bool)
	for _, group := range a.Configs.AllConfigured(raftmeta.ResourceGroup) {
		if a.isConfigured(group) {
			groups[group] = true
		}
	}
	if err := a.eachShare(ctx, shareablePartitions(a.Catalog.All()), func(_ *catalog.Partition, group string) { groups[group] = true }); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), IsRedriveGroup), nil
}

// isConfigured reports whether a group was configured as a queue, even if it has read no topic.
func (a *Admin) isConfigured(group string) bool {
	_, ok := a.Configs.Configured(groupconfig.Resource(group))[properties.ShareKeep]
	return ok
}

// checkExists returns ErrGroupNotFound if a group with these partitions is not a queue. Without a quorum, the
// error also matches ErrNoQuorum.
func (a *Admin) checkExists(group string, partitions []*catalog.Partition) error {
	if len(partitions) == 0 && !a.isConfigured(group) {
		if view, err := a.Members.View(); err == nil && view.NoQuorum {
			return fmt.Errorf("queue %q: %w, so this node's list of queues may be stale: %w", group, engine.ErrNoQuorum, coordinator.ErrGroupNotFound)
		}
		return fmt.Errorf("%w: no queue %q", coordinator.ErrGroupNotFound, group)
	}
	return nil
}

// registeredPartitions returns the partitions in which a share group may have state, sorted. It asks only the
// group's coordinator. complete is false if this node does not know one of the group's topics yet. The topics in also
// count as the group's.
func (a *Admin) registeredPartitions(ctx context.Context, group string, also ...string) (_ []*catalog.Partition, complete bool, _ error) {
	c, err := a.Groups.Service(ctx, false)
	if c == nil || err != nil {
		return nil, false, err
	}
	names, err := c.ShareTopics(ctx, group)
	names = slices.Compact(slices.Sorted(slices.Values(append(names, also...))))
	topics := a.existing(names)
	return shareablePartitions(topics), len(topics) == len(names), coordhost.MapError(err)
}

// Partitions returns the partitions in which a queue has state, sorted, or ErrGroupNotFound.
func (a *Admin) Partitions(ctx context.Context, group string) (partitions []*catalog.Partition, err error) {
	registered, _, err := a.registeredPartitions(ctx, group) // other topics may be unavailable
	if err != nil {
		return nil, err
	}
	err = a.eachShare(ctx, registered, func(p *catalog.Partition, name string) {
		if name == group {
			partitions = append(partitions, p)
		}
	})
	return partitions, cmp.Or(err, a.checkExists(group, partitions))
}

func shareablePartitions(topics []*catalog.Topic) (all []*catalog.Partition) {
	for _, t := range topics {
		if !catalog.IsInternal(t.Name) {
			all = append(all, t.Partitions()...)
		}
	}
	return all
}

// eachShare calls fn for the share partitions in the partitions, in order.
func (a *Admin) eachShare(ctx context.Context, all []*catalog.Partition, fn func(p *catalog.Partition, group string)) error {
	for chunk := range slices.Chunk(all, parallelSharesMax) {
		groups, errs := make([][]storetype.ShareGroup, len(chunk)), make([]error, len(chunk))
		InParallel(len(chunk), func(i int) { groups[i], errs[i] = a.Queues.ShareGroups(ctx, chunk[i].At) })
		for i, p := range chunk {
			if err := cmp.Or(ctx.Err(), p.MapError(errs[i])); err != nil && !errors.Is(err, engine.ErrTopicDeleted) {
				return err
			}
			for _, g := range groups[i] {
				fn(p, g.Name)
			}
		}
	}
	return nil
}
