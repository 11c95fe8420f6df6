package standalone

import (
	"fmt"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Holdings returns the topics, configs and counters of a standalone Log, for converting its
// directory to a cluster node. No engine may have opened the store. The result is nil if the store
// has no configs and never had a topic. A deletion policy alone governs nothing, and is removed.
func Holdings(host engine.SettingsHost, s *store.Store) (*engine.StandaloneState, error) {
	h := new(engine.StandaloneState)
	err := s.Scan(topicPrefix, func(name string, value []byte) error {
		r, err := decode(name, value)
		if err != nil {
			return err
		}
		settings, err := host.DecodeSettings(r.Stored)
		if err != nil {
			return engine.WithTopic(r.Name, err)
		}
		h.Topics = append(h.Topics, engine.StandaloneTopic{
			Topic:        engine.Topic{Name: r.Name, ID: engine.TopicID(r.ID), Created: r.Created, Settings: settings},
			PartitionIDs: r.PartitionIDs,
		})
		h.Settings = append(h.Settings, name)
		return nil
	})
	if err != nil {
		return nil, err
	}
	var set raftmeta.ConfigSet
	err = s.Scan(configPrefix, func(name string, value []byte) error {
		r, err := decodeConfigs(name, value)
		h.Configured = append(h.Configured, &raftmeta.Configured{Resource: raftmeta.Resource{Kind: r.Kind, Name: r.Name}, Configs: r.Configs})
		set = set.With(raftmeta.Resource{Kind: r.Kind, Name: r.Name}, r.Configs)
		h.Settings = append(h.Settings, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	required, declared := access.StandaloneRequirement(set), access.AuthenticationResource(0, "")
	if required.Mode != access.AuthNone && set.Get(declared) == nil { // a cluster reads only declarations
		h.Configured = append(h.Configured, &raftmeta.Configured{Resource: declared, Configs: required.Configs()})
	}
	_, used, err := s.Get(engine.NextPartitionIDSetting)
	if err != nil || !used && len(h.Configured) == 0 {
		return nil, err
	}
	if !used && len(h.Configured) == 1 && h.Configured[0].Resource == engine.PolicyResource() {
		return nil, s.Update(func(tx *store.Tx) error { return tx.Delete(configSetting(engine.PolicyResource())) })
	}
	for name, to := range map[string]func(uint64){
		engine.NextPartitionIDSetting: func(v uint64) { h.NextPartition = base.PartitionID(v) },
		producerIDsSetting:            func(v uint64) { h.NextProducerID = int64(v) },
		engine.LeaderEpochSetting:     func(v uint64) { h.LeaderEpoch = base.LeaderEpoch(v) },
	} {
		v, err := number(s.Get(name))
		if err != nil {
			return nil, fmt.Errorf("setting %q: %w", name, err)
		}
		to(v)
	}
	id, _, err := s.Get(clusterIDSetting)
	h.ClusterID = string(id)
	h.Settings = append(h.Settings, engine.NextPartitionIDSetting, producerIDsSetting, engine.LeaderEpochSetting, clusterIDSetting)
	return h, err
}

// ReadCatalog returns the topics, without their settings, and the configs in a store that no engine has opened.
func ReadCatalog(s *store.Store) (topics []engine.StandaloneTopic, _ raftmeta.ConfigSet, _ error) {
	set, err := openConfigs(s)
	if err != nil {
		return nil, raftmeta.ConfigSet{}, err
	}
	err = s.Scan(topicPrefix, func(name string, value []byte) error {
		r, err := decode(name, value)
		if err == nil {
			topics = append(topics, engine.StandaloneTopic{Topic: engine.Topic{Name: r.Name, ID: engine.TopicID(r.ID)}, PartitionIDs: r.PartitionIDs})
		}
		return err
	})
	return topics, set.ConfigSet(), err
}
