package cluster

import (
	"context"
	"errors"
	"maps"
	"strconv"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
)

// ConfigSet implements engine.Configs.
func (c *Node) ConfigSet() raftmeta.ConfigSet { return c.machine.Image().ConfigSet() }

// Configured implements engine.Configs.
func (c *Node) Configured(r raftmeta.Resource) map[string]string { return c.ConfigSet().Get(r) }

// AllConfigured implements engine.Configs.
func (c *Node) AllConfigured(kind raftmeta.ResourceKind) []string { return c.ConfigSet().Names(kind) }

// AlterConfigured implements engine.Configs. The first config raises the metadata version, to
// exclude nodes that would drop or ignore it.
func (c *Node) AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error {
	for {
		raised := true
		_, err := c.changeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			cmd := &raftmeta.SetConfigs{Resource: r}
			var now map[string]string
			if old := img.Configured(r); old != nil {
				now, cmd.Changed = old.Configs, old.Changed
			}
			var err error
			if cmd.Configs, err = fn(now); err != nil || maps.Equal(now, cmd.Configs) {
				return nil, err
			}
			raise, err := raftmeta.PlanVersion(img, access.MetadataVersion(r))
			if raised = raise == nil; !raised {
				return raise, err
			}
			if err != nil {
				return nil, &kafka.Error{Code: kafka.UnsupportedVersion, Text: err.Error()}
			}
			return cmd, nil
		})
		if err != nil {
			return err
		}
		if raised {
			c.configsChanged.Fire(r) // follow may fire it only later
			return nil
		}
	}
}

// RefreshConfigs implements engine.Configs.
func (c *Node) RefreshConfigs(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	defer context.AfterFunc(c.failing, cancel)()
	for pause := base.NewBackoff(c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax); ; {
		err := c.catchUp(ctx)
		if err == nil {
			return nil
		}
		if ended := pause.Wait(ctx, nil); ended != nil {
			return c.orClosed(errors.Join(ended, err))
		}
	}
}

// ConfigsChanged implements engine.Configs.
func (c *Node) ConfigsChanged() <-chan struct{} { return c.configsChanged.Next() }

// ResourceChanged implements engine.Configs.
func (c *Node) ResourceChanged(r raftmeta.Resource) <-chan struct{} {
	return c.configsChanged.NextOf(r)
}

// throttle limits this node's snapshot transfers to the rates that Kafka's reassignment tool set
// for this node, or else for all nodes.
func (c *Node) throttle(img *raftmeta.Image) {
	rate := func(name string) int64 {
		for _, r := range []raftmeta.Resource{raftmeta.NodeResource(c.self), {Kind: raftmeta.ResourceNode}} {
			if set := img.Configured(r); set != nil && set.Configs[name] != "" {
				n, _ := strconv.ParseInt(set.Configs[name], 10, 64) // stored values were validated
				return max(n, 1)                                    // the transport treats 0 as unlimited
			}
		}
		return 0
	}
	c.transport.SetSnapshotLimits(rate(properties.LeaderRate), rate(properties.FollowerRate))
}
