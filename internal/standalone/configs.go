package standalone

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// configPrefix begins the store's names of the records: "config/<kind>/<name>".
const configPrefix = "config/"

func configSetting(r raftmeta.Resource) string {
	return fmt.Sprintf("%s%d/%s", configPrefix, r.Kind, r.Name)
}

// configRecord is what is stored of a resource. Fields are only ever added.
type configRecord struct {
	Version int                   `json:"version"` // 1
	Kind    raftmeta.ResourceKind `json:"kind"`
	Name    string                `json:"name"`
	Configs map[string]string     `json:"configs"`
}

const configVersion = 1

// resourcesMax bounds how many resources have configs: clients name groups as they like.
const resourcesMax = 100_000

// configs is what Kafka's tools set for the groups, the users and the node of a Log, in the settings of its
// store: one JSON record for each that has something.
type configs struct {
	store *store.Store

	changed engine.Broadcast

	mu  sync.RWMutex
	all raftmeta.ConfigSet
}

// openConfigs reads what a store has.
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
		return r, fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, name, err)
	}
	if r.Version > configVersion {
		return r, fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", store.ErrNewerFormat, name, r.Version, configVersion)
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

// AllConfigured implements engine.Configs; the names are in their order.
func (c *configs) AllConfigured(kind raftmeta.ResourceKind) []string {
	return c.ConfigSet().Names(kind)
}

// AlterConfigured replaces what was set for a resource by what fn makes of it, and returns when that is
// durable. fn returns another map, or an error, which ends it; it must be short, and must not
// call the store.
func (c *configs) AlterConfigured(_ context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error {
	return c.store.Update(func(tx *store.Tx) error {
		// What is in memory may lack a change that is not durable yet.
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
			return fmt.Errorf("%d groups, users and other resources have configs of their own, and more cannot have", resourcesMax)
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
			c.changed.Fire()
		})
		return err
	})
}

// ConfigsChanged implements engine.Configs.
func (c *configs) ConfigsChanged() <-chan struct{} { return c.changed.Next() }
