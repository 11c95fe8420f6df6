package raftmeta

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strconv"

	"github.com/leatlog/leat/internal/base/buildinfo"
)

// ResourceKind is the type of a Resource. Its values are persisted, and match Kafka's config
// resource types.
type ResourceKind uint8

// The resource kinds. Topic configs are stored in the Topic instead. Kinds from 128 up are specific
// to leat, and package access defines their contents.
const (
	// ResourceNode is a node, named by its ID. The empty name holds the defaults for all nodes.
	ResourceNode ResourceKind = 4
	// ResourceGroup is a consumer group.
	ResourceGroup ResourceKind = 32
	// ResourceUser is a user, identified by name, and holds the user's credentials.
	ResourceUser ResourceKind = 128
	// ResourceRules is a resource that ACLs apply to, such as a topic, and holds those ACLs.
	ResourceRules ResourceKind = 129
	// ResourceQuota is a quota entity (users and clients) and holds its quotas.
	ResourceQuota ResourceKind = 130
	// ResourceNodes stands for all nodes, and holds the secret with which they authenticate to each
	// other.
	ResourceNodes ResourceKind = 131
)

func (k ResourceKind) known() bool {
	return k == ResourceNode || k == ResourceGroup || k >= ResourceUser && k <= ResourceNodes
}

// A Resource identifies an entity, other than a topic, that can have configs.
type Resource struct {
	Kind ResourceKind
	Name string
}

// NodeResource returns the Resource for a node.
func NodeResource(id NodeID) Resource {
	return Resource{ResourceNode, strconv.FormatUint(uint64(id), 10)}
}

func (r Resource) compare(other Resource) int {
	return cmp.Or(cmp.Compare(r.Kind, other.Kind), cmp.Compare(r.Name, other.Name))
}

// A Configured is a resource and its configs, of which there is at least one. It is immutable,
// including its map.
type Configured struct {
	Resource
	// Configs is keyed by Kafka property name. This package does not validate the values.
	Configs map[string]string
	// Changed is the Raft index of the last change.
	Changed RaftIndex
}

// configuredMax limits the number of resources with configs, because clients can choose arbitrary
// group names.
const configuredMax = 100_000

// Configured returns the configs of a resource, or nil if it has none.
func (img *Image) Configured(r Resource) *Configured {
	c, _ := get(img.configured, Resource.compare, r)
	return c
}

// AllConfigured yields the resources of a kind that have configs, sorted by name.
func (img *Image) AllConfigured(kind ResourceKind) iter.Seq[*Configured] {
	return func(yield func(*Configured) bool) {
		for r, c := range from(img.configured, Resource.compare, Resource{Kind: kind}) {
			if r.Kind != kind || !yield(c) {
				return
			}
		}
	}
}

func (c *Configured) encode(e *encoder) {
	e.byte(byte(c.Kind))
	e.string(c.Name)
	putConfigs(e, c.Configs)
	e.uvarint(uint64(c.Changed))
}

func decodeConfigured(d *decoder) *Configured {
	return &Configured{Resource: takeResource(d), Configs: takeConfigs(d), Changed: takeNumber[RaftIndex](d)}
}

func takeResource(d *decoder) Resource {
	r := Resource{Kind: ResourceKind(d.byte()), Name: d.string()}
	if !r.Kind.known() {
		d.fail("invalid resource kind %d", r.Kind)
	}
	return r
}

// SetConfigs replaces the configs of a resource. The caller must validate names and values.
type SetConfigs struct {
	Resource
	// Changed is the Configured.Changed that the change was planned on, or 0 if the resource had no
	// configs.
	Changed RaftIndex
	// Configs is the complete new set of configs. It may be empty.
	Configs map[string]string
}

func (*SetConfigs) header() (Kind, byte, MetadataVersion) { return KindSetConfigs, 1, MetadataV2 }

func (c *SetConfigs) encode(e *encoder) {
	e.byte(byte(c.Kind))
	e.string(c.Name)
	e.uvarint(uint64(c.Changed))
	putConfigs(e, c.Configs)
}

func decodeSetConfigs(d *decoder) *SetConfigs {
	return &SetConfigs{Resource: takeResource(d), Changed: takeNumber[RaftIndex](d), Configs: takeConfigs(d)}
}

func (c *SetConfigs) apply(img *Image, _ *Result) *Error {
	old := img.Configured(c.Resource)
	var changed RaftIndex
	var had map[string]string
	if old != nil {
		changed, had = old.Changed, old.Configs
	}
	switch {
	case changed != c.Changed:
		return reject(Stale, "configs of %q were modified concurrently at index %d", c.Name, changed)
	case maps.Equal(had, c.Configs):
		return nil
	case len(c.Configs) == 0:
		img.configured = without(img.configured, Resource.compare, c.Resource)
		return nil
	case old == nil && img.configured.len() >= configuredMax:
		return reject(Exhausted, "limit of %d groups, users and other resources with their own configs reached", configuredMax)
	}
	if err := checkConfigs(c.Name, c.Configs); err != nil {
		return err
	}
	img.putConfigured(&Configured{Resource: c.Resource, Configs: maps.Clone(c.Configs), Changed: img.index})
	return nil
}

func (img *Image) putConfigured(c *Configured) {
	img.configured = with(img.configured, Resource.compare, c.Resource, c)
}

// PlanVersion returns the command that raises the metadata version to v, or nil if the version is
// already at least v.
//
// The error is an *Error with code UnsupportedVersion if a node does not support v or has not
// registered its supported versions yet.
func PlanVersion(img *Image, v MetadataVersion) (*SetClusterSetting, error) {
	if img.settings.MetadataVersion >= v {
		return nil, nil
	}
	for b := range img.Brokers() {
		if b.MaxVersion < v {
			return nil, reject(UnsupportedVersion, "node %d runs %s, which is too old for this operation: upgrade it first", b.ID, buildinfo.Describe(b.Software))
		}
	}
	if meta := img.Shard(MetadataShard); meta != nil {
		if i := slices.IndexFunc(meta.Replicas, func(r Replica) bool { return img.Broker(r.Node) == nil }); i >= 0 {
			return nil, reject(UnsupportedVersion, "node %d has not registered yet and may be too old for this operation", meta.Replicas[i].Node)
		}
	}
	return &SetClusterSetting{Setting: SettingMetadataVersion, Value: uint64(v)}, nil
}
