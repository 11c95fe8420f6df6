package core

import (
	"context"
	"maps"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Configs holds the dynamic configs in the metadata.
type Configs struct {
	core    *Core
	changed engine.ConfigBroadcast
}

var _ engine.Configs = (*Configs)(nil)

// Fire wakes those who wait for a change of a resource.
func (cs *Configs) Fire(r raftmeta.Resource) { cs.changed.Fire(r) }

// ConfigSet implements engine.Configs.
func (cs *Configs) ConfigSet() raftmeta.ConfigSet { return cs.core.Machine.Image().ConfigSet() }

// Configured implements engine.Configs.
func (cs *Configs) Configured(r raftmeta.Resource) map[string]string { return cs.ConfigSet().Get(r) }

// AllConfigured implements engine.Configs.
func (cs *Configs) AllConfigured(kind raftmeta.ResourceKind) []string {
	return cs.ConfigSet().Names(kind)
}

// AlterConfigured implements engine.Configs.
func (cs *Configs) AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error {
	err := cs.core.ChangeVersioned(ctx, func(img *raftmeta.Image) (raftmeta.Command, raftmeta.MetadataVersion, error) {
		cmd := &raftmeta.SetConfigs{Resource: r}
		var now map[string]string
		if old := img.Configured(r); old != nil {
			now, cmd.Changed = old.Configs, old.Changed
		}
		var err error
		cmd.Configs, err = fn(now)
		if err != nil || maps.Equal(now, cmd.Configs) {
			return nil, 0, err
		}
		return cmd, configVersion(r, cmd.Configs), nil
	})
	if err == nil {
		cs.changed.Fire(r) // the replica manager may fire it only later
	}
	return err
}

// RefreshConfigs implements engine.Configs.
func (cs *Configs) RefreshConfigs(ctx context.Context) error { return cs.core.AwaitMetadata(ctx) }

// AwaitMetadata is CatchUp, which it retries for up to MetadataTimeout.
func (c *Core) AwaitMetadata(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, MetadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.Changing, cancel)()
	defer context.AfterFunc(c.Failing, cancel)()
	var err error
	for range c.Attempts(ctx) {
		err = c.CatchUp(ctx)
		if err == nil {
			return nil
		}
	}
	return c.OrClosed(engine.Interrupted(context.Cause(ctx), err))
}

// ConfigsChanged implements engine.Configs.
func (cs *Configs) ConfigsChanged() <-chan struct{} { return cs.changed.Next() }

// ResourceChanged implements engine.Configs.
func (cs *Configs) ResourceChanged(r raftmeta.Resource) <-chan struct{} {
	return cs.changed.NextOf(r)
}
