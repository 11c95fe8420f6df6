package kafka

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/properties"
)

// partitionShardsProperty is a topic property that exists only in a cluster and is returned only if
// requested by name. Its value is the comma-separated Placement.Shard of each partition, in
// partition order. Reassignment tools use it to find the partitions, across topics, that move
// together.
const partitionShardsProperty = "leat.partition.shards"

// partitionShards returns the value of partitionShardsProperty, or false if the partitions have no
// shards.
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

// describeConfigs returns the configs of topics, nodes and groups.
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
				continue // too long for a string in this version
			}
			o.Configs = append(o.Configs, e.describe(known(e.Name), req))
		}
		resp.Resources = append(resp.Resources, o)
	}
	return resp
}

// resourceConfigs returns a resource's properties, unordered, and a function that looks up their
// definitions.
func (c *conn) resourceConfigs(kind kmsg.ConfigResourceType, name string, wanted []string) (all []ConfigEntry, known func(string) *properties.Property, err error) {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		t := c.server.backend.Topic(name)
		if t == nil {
			return nil, nil, errorf(UnknownTopicOrPartition, "topic %q does not exist", name)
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
	return nil, nil, errorf(InvalidRequest, "unsupported resource type %d: only topics, groups and nodes have configs", kind)
}
