package queueadmin

import (
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/raftmeta"
)

// readers indexes the queues by their remembered topics, so that the change of a topic costs other queues nothing.
type readers struct {
	version uint64 // of the catalog
	configs raftmeta.ConfigSet
	byTopic map[string]map[string]bool
}

// changed returns the queues whose properties or topics have changed since the last call.
func (r *readers) changed(topics *catalog.Catalog, configs raftmeta.ConfigSet) (groups []string) {
	ids, version, listed := topics.ChangedSince(r.version)
	groups = r.update(configs)
	r.version = version
	if !listed {
		return configs.Names(raftmeta.ResourceGroup)
	}
	for _, id := range ids {
		if t := topics.ByID(id); t != nil {
			groups = slices.AppendSeq(groups, maps.Keys(r.byTopic[t.Name]))
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// update indexes configs, and returns the groups whose properties have changed.
func (r *readers) update(configs raftmeta.ConfigSet) (groups []string) {
	if r.byTopic == nil {
		r.byTopic = make(map[string]map[string]bool)
	}
	for resource, now := range configs.ChangesSince(r.configs) {
		if resource.Kind == raftmeta.ResourceGroup {
			r.replace(resource.Name, r.configs.Get(resource), now)
			groups = append(groups, resource.Name)
		}
	}
	r.configs = configs
	return groups
}

// replace updates the index after a change of a group's properties.
func (r *readers) replace(group string, old, now map[string]string) {
	for property := range old {
		if topic, ok := strings.CutPrefix(property, topicPrefix); ok {
			delete(r.byTopic[topic], group)
			if len(r.byTopic[topic]) == 0 {
				delete(r.byTopic, topic)
			}
		}
	}
	for property := range now {
		if topic, ok := strings.CutPrefix(property, topicPrefix); ok {
			if r.byTopic[topic] == nil {
				r.byTopic[topic] = make(map[string]bool)
			}
			r.byTopic[topic][group] = true
		}
	}
}
