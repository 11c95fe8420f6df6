package kafka

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/properties"
)

// partitionShardsProperty is a property of topics that only a cluster has, and only who names it
// gets: Placement.Shard of each partition by its number, separated by commas. Who moves
// partitions asks which of them, of all topics, move together.
const partitionShardsProperty = "leat.partition.shards"

// partitionShards returns the value of that property, false if partitions have no shards.
func partitionShards(t Topic) (string, bool) {
	var list []byte
	for i, p := range t.Placements() {
		if p.Shard == 0 {
			return "", false
		}
		if i > 0 {
			list = append(list, ',')
		}
		list = strconv.AppendUint(list, p.Shard, 10)
	}
	return string(list), true
}

// describeConfigs tells the configs of topics, nodes and groups.
func describeConfigs(ctx context.Context, c *conn, req *kmsg.DescribeConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeConfigsResponse()
	seen := make(map[configResource]struct{}, len(req.Resources))
	denied := c.authorizeEach(ctx, len(req.Resources), func(i int) access.Action {
		return configResource{req.Resources[i].ResourceType, req.Resources[i].ResourceName}.action(kmsg.ACLOperationDescribeConfigs)
	})
	for i := range req.Resources {
		want := &req.Resources[i]
		if !first(seen, configResource{want.ResourceType, want.ResourceName}) {
			continue
		}
		o := kmsg.NewDescribeConfigsResponseResource()
		o.ResourceType, o.ResourceName = want.ResourceType, want.ResourceName
		var all []ConfigEntry
		var known func(string) *properties.Property
		err := denied.of(i)
		if err == nil {
			all, known, err = c.resourceConfigs(want.ResourceType, want.ResourceName, want.ConfigNames)
		}
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		slices.SortFunc(all, func(a, b ConfigEntry) int { return cmp.Compare(a.Name, b.Name) })
		for i := range all {
			e := &all[i]
			if len(want.ConfigNames) > 0 && !slices.Contains(want.ConfigNames, e.Name) {
				continue
			}
			if len(e.Values[0].Value) > math.MaxInt16 && !req.IsFlexible() {
				continue // no string of this version is that long
			}
			o.Configs = append(o.Configs, e.describe(known(e.Name), req))
		}
		resp.Resources = append(resp.Resources, o)
	}
	return resp
}

// resourceConfigs returns the properties of a resource, in any order, and what knows about them.
func (c *conn) resourceConfigs(kind kmsg.ConfigResourceType, name string, wanted []string) (all []ConfigEntry, known func(string) *properties.Property, err error) {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		t := c.server.backend.Topic(name)
		if t == nil {
			return nil, nil, refuse(UnknownTopicOrPartition, "there is no topic %q", name)
		}
		all = t.Configs()
		if slices.Contains(wanted, partitionShardsProperty) {
			if shards, ok := partitionShards(t); ok {
				e := NewConfigEntry(partitionShardsProperty, shards, kmsg.ConfigSourceDefaultConfig)
				e.ReadOnly = true
				all = append(all, e)
			}
		}
		return all, properties.Topic, nil
	case kmsg.ConfigResourceTypeBroker:
		all, err = c.nodeConfigs(name, wanted)
		return all, properties.OfNode, err
	case kmsg.ConfigResourceTypeGroupConfig:
		all, err = c.server.backend.Configs(kind, name)
		return all, properties.Group, err
	}
	return nil, nil, refuse(InvalidRequest, "only topics, groups and nodes have a config here, not resources of type %d", kind)
}
