package standalone

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// configPrefix is the prefix of the store settings that hold configs: "config/<kind>/<name>".
const configPrefix = "config/"

func configSetting(r raftmeta.Resource) string {
	return fmt.Sprintf("%s%d/%s", configPrefix, r.Kind, r.Name)
}

// configRecord is the stored form of a resource's configs. Fields may only be added.
type configRecord struct {
	Version int                   `json:"version"` // 1
	Kind    raftmeta.ResourceKind `json:"kind"`
	Name    string                `json:"name"`
	Configs map[string]string     `json:"configs"`
}

const configVersion = 1

// resourcesMax limits the number of resources with configs, because clients can name arbitrary
// groups.
const resourcesMax = 100_000

// configs holds the dynamic configs that Kafka's tools set for groups, users and the node. Each
// configured resource is one JSON record in the store's settings.
type configs struct {
	store *store.Store

	changed engine.ConfigBroadcast

	mu  sync.RWMutex
	all raftmeta.ConfigSet
}

// openConfigs loads the configs from s.
func openConfigs(s *store.Store) (*configs, error) {
	set := &configs{store: s}
	err := s.Scan(configPrefix, func(name string, value []byte) error {
		r, err := decodeConfigs(name, value)
		if err != nil {
			return err
		}
		set.all = set.all.With(raftmeta.Resource{Kind: r.Kind, Name: r.Name}, r.Configs)
		return nil
	})
	return set, err
}

func decodeConfigs(name string, value []byte) (r configRecord, err error) {
	if err := json.Unmarshal(value, &r); err != nil {
		return r, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, name, err)
	}
	if r.Version > configVersion {
		return r, fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", storetype.ErrNewerFormat, name, r.Version, configVersion)
	}
	return r, nil
}

// ConfigSet implements engine.Configs.
func (c *configs) ConfigSet() raftmeta.ConfigSet {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.all
}

// Configured implements engine.Configs.
func (c *configs) Configured(r raftmeta.Resource) map[string]string { return c.ConfigSet().Get(r) }

// AllConfigured implements engine.Configs. The names are sorted.
func (c *configs) AllConfigured(kind raftmeta.ResourceKind) []string {
	return c.ConfigSet().Names(kind)
}

// AlterConfigured replaces a resource's configs with the result of fn, and returns once the change
// is durable. fn must return a new map, or an error to cancel the change. It must be fast and must
// not call the store.
func (c *configs) AlterConfigured(_ context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error {
	return c.store.Update(func(tx *store.Tx) error {
		// Read from the store: the in-memory copy lacks changes that are not durable yet.
		old := configRecord{}
		v, ok, err := tx.Get(configSetting(r))
		if err == nil && ok {
			old, err = decodeConfigs(configSetting(r), v)
		}
		if err != nil {
			return err
		}
		next, err := fn(old.Configs)
		if err != nil || maps.Equal(old.Configs, next) {
			return err
		}
		if !ok && c.ConfigSet().Len() >= resourcesMax {
			return fmt.Errorf("limit of %d groups, users and other resources with their own configs reached", resourcesMax)
		}
		if len(next) == 0 {
			err = tx.Delete(configSetting(r))
		} else if v, err = json.Marshal(configRecord{configVersion, r.Kind, r.Name, next}); err == nil {
			err = tx.Set(configSetting(r), v)
		}
		tx.OnDurable(func() {
			c.mu.Lock()
			c.all = c.all.With(r, next)
			c.mu.Unlock()
			c.changed.Fire(r)
		})
		return err
	})
}

// ConfigsChanged implements engine.Configs.
func (c *configs) ConfigsChanged() <-chan struct{} { return c.changed.Next() }

// ResourceChanged implements engine.Configs.
func (c *configs) ResourceChanged(r raftmeta.Resource) <-chan struct{} { return c.changed.NextOf(r) }

// RefreshConfigs implements engine.Configs.
func (c *configs) RefreshConfigs(context.Context) error { return nil }
