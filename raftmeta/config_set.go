package raftmeta

import "iter"

// A ConfigSet is a snapshot of the configs of all resources. It is immutable, including its maps,
// and the zero value is empty. Sets share structure, so the cost of updating or comparing them is
// proportional to the difference.
type ConfigSet struct {
	tree tree[Resource, *Configured]
}

// ConfigSet returns the configs of the image's resources.
func (img *Image) ConfigSet() ConfigSet { return ConfigSet{img.configured} }

// Len returns the number of resources that have configs.
func (s ConfigSet) Len() int { return s.tree.len() }

// Get returns the configs of a resource, or nil if it has none.
func (s ConfigSet) Get(r Resource) map[string]string {
	if c, ok := get(s.tree, Resource.compare, r); ok {
		return c.Configs
	}
	return nil
}

// Names returns the sorted names of the resources of a kind that have configs.
func (s ConfigSet) Names(kind ResourceKind) (names []string) {
	for r := range from(s.tree, Resource.compare, Resource{Kind: kind}) {
		if r.Kind != kind {
			break
		}
		names = append(names, r.Name)
	}
	return names
}

// With returns a copy of s in which the resource has the given configs, which may be empty. It
// retains the map.
func (s ConfigSet) With(r Resource, configs map[string]string) ConfigSet {
	if len(configs) == 0 {
		return ConfigSet{without(s.tree, Resource.compare, r)}
	}
	return ConfigSet{with(s.tree, Resource.compare, r, &Configured{Resource: r, Configs: configs})}
}

// ChangesSince yields the resources that differ from old, with their configs in s: nil for a resource
// that no longer has any.
func (s ConfigSet) ChangesSince(old ConfigSet) iter.Seq2[Resource, map[string]string] {
	return func(yield func(Resource, map[string]string) bool) {
		for c := range changes(old.tree, s.tree, Resource.compare) {
			if c.New == nil {
				c.New = &Configured{Resource: c.Old.Resource}
			}
			if !yield(c.New.Resource, c.New.Configs) {
				return
			}
		}
	}
}
