package kafka

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
)

// describeEntry converts an entry for a DescribeConfigs response. known may be nil.
func describeEntry(e *kafkatype.ConfigEntry, known *properties.Property, req *kmsg.DescribeConfigsRequest) kmsg.DescribeConfigsResponseResourceConfig {
	p := kmsg.NewDescribeConfigsResponseResourceConfig()
	now := &e.Values[0]
	p.Name, p.Value, p.Source = e.Name, &now.Value, now.Source
	p.ReadOnly, p.IsDefault = e.ReadOnly, now.Source == kmsg.ConfigSourceDefaultConfig
	if known != nil {
		p.ConfigType = kmsg.ConfigType(known.Type)
		if req.IncludeDocumentation {
			doc := known.Documentation()
			p.Documentation = &doc
		}
		if known.Sensitive {
			p.Value, p.IsSensitive = nil, true
			return p
		}
	}
	if req.IncludeSynonyms {
		for i := range e.Values {
			v := &e.Values[i]
			if len(v.Value) > math.MaxInt16 && !req.IsFlexible() {
				continue
			}
			s := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			s.Name, s.Value, s.Source = v.Name, &v.Value, v.Source
			p.ConfigSynonyms = append(p.ConfigSynonyms, s)
		}
	}
	return p
}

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
		var all []kafkatype.ConfigEntry
		var known func(string) *properties.Property
		err := denied.of(i)
		if err == nil {
			all, known, err = c.resourceConfigs(want.ResourceType, want.ResourceName, want.ConfigNames)
		}
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		slices.SortFunc(all, func(a, b kafkatype.ConfigEntry) int { return cmp.Compare(a.Name, b.Name) })
		for i := range all {
			e := &all[i]
			if len(want.ConfigNames) > 0 && !slices.Contains(want.ConfigNames, e.Name) {
				continue
			}
			if len(e.Values[0].Value) > math.MaxInt16 && !req.IsFlexible() {
				continue // too long for a string in this version
			}
			o.Configs = append(o.Configs, describeEntry(e, known(e.Name), req))
		}
		resp.Resources = append(resp.Resources, o)
	}
	return resp
}

// resourceConfigs returns a resource's properties, unordered, and a function that looks up their
// definitions.
func (c *conn) resourceConfigs(kind kmsg.ConfigResourceType, name string, wanted []string) (all []kafkatype.ConfigEntry, known func(string) *properties.Property, err error) {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		t := c.server.backend.Topic(name)
		if t == nil {
			return nil, nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "topic %q does not exist", name)
		}
		all = t.Configs()
		if len(wanted) > 0 {
			all = append(all, c.server.backend.NodeState()...)
		}
		if slices.Contains(wanted, partitionShardsProperty) {
			if shards, ok := partitionShards(t); ok {
				e := kafkatype.NewConfigEntry(partitionShardsProperty, shards, kmsg.ConfigSourceDefaultConfig)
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
	return nil, nil, kafkatype.Errorf(kafkatype.InvalidRequest, "unsupported resource type %d: only topics, groups and nodes have configs", kind)
}

// configKinds are the resource types that ListConfigResources lists by default. leat has no logger
// or client metrics configs.
var configKinds = []kmsg.ConfigResourceType{kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker,
	kmsg.ConfigResourceTypeBrokerLogger, kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig}

// listConfigResources lists the resources that have a config (KIP-1142): all topics and nodes, and
// the groups with overrides. Version 0 requests only client metrics resources.
func listConfigResources(ctx context.Context, c *conn, req *kmsg.ListConfigResourcesRequest) kmsg.Response {
	resp := kmsg.NewPtrListConfigResourcesResponse()
	if err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribeConfigs)); err != nil {
		resp.ErrorCode = int16(c.code(err))
		return resp
	}
	if req.Version == 0 {
		return resp
	}
	kinds := configKinds
	if len(req.ResourceTypes) > 0 {
		kinds = nil
		for _, t := range req.ResourceTypes {
			kind := kmsg.ConfigResourceType(t)
			if !slices.Contains(configKinds, kind) {
				resp.ErrorCode = int16(kafkatype.UnsupportedVersion) // as in Kafka, for an unknown type
				return resp
			}
			if !slices.Contains(kinds, kind) {
				kinds = append(kinds, kind)
			}
		}
	}
	for _, kind := range kinds {
		for _, name := range c.configResources(kind) {
			r := kmsg.NewListConfigResourcesResponseConfigResource()
			r.Name, r.Type = name, int8(kind)
			resp.ConfigResources = append(resp.ConfigResources, r)
		}
	}
	return resp
}

func (c *conn) configResources(kind kmsg.ConfigResourceType) (names []string) {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		for _, t := range c.server.backend.Topics() {
			names = append(names, t.Name())
		}
	case kmsg.ConfigResourceTypeBroker:
		for _, n := range c.server.backend.Cluster().Nodes {
			names = append(names, strconv.Itoa(int(n.ID)))
		}
	case kmsg.ConfigResourceTypeGroupConfig:
		names = c.server.backend.Configured(kind)
	}
	return names
}

// configResource identifies a resource that has a config.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// alterResources calls alter with the index of each resource in a request, and respond with the
// result. A duplicated resource is rejected, once, because the order of its changes is undefined.
func (c *conn) alterResources(resources []configResource, alter func(i int) (fanout.Step, error), respond func(r configResource, code int16, text *string)) {
	times := make(map[configResource]int, len(resources))
	for _, r := range resources {
		times[r]++
	}
	var batch fanout.Batch
	for i, r := range resources {
		if times[r] == 0 {
			continue // duplicate, already in the response
		}
		batch.Add(r, func() (fanout.Step, error) {
			if times[r] > 1 {
				times[r] = 0
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "duplicate resource %q in request", r.name)
			}
			return alter(i)
		}, func(err error) {
			code, text := c.describe(err)
			respond(r, code, text)
		})
	}
	batch.Flush()
}

// action returns the ACL action for an operation on the resource's config. Node configs are
// authorized against the cluster.
func (r configResource) action(op kmsg.ACLOperation) access.Action {
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		return access.OnTopic(op, r.name)
	case kmsg.ConfigResourceTypeGroupConfig:
		return access.OnGroup(op, r.name)
	}
	return access.OnCluster(op)
}

// alterConfig prepares the changes to one resource, for AlterConfigs and IncrementalAlterConfigs. It applies
// those of a node at once.
func (c *conn) alterConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, a ConfigAlteration) (fanout.Step, error) {
	if err := c.authorize(ctx, configResource{kind, name}.action(kmsg.ACLOperationAlterConfigs)); err != nil {
		return nil, err
	}
	if err := a.checkNames(); err != nil {
		return nil, err
	}
	switch kind {
	case kmsg.ConfigResourceTypeBroker:
		return nil, c.alterNode(ctx, name, a)
	case kmsg.ConfigResourceTypeGroupConfig:
		if err := c.authorizeQueueConfig(ctx, name, a.Changes); err != nil {
			return nil, err
		}
		fallthrough
	case kmsg.ConfigResourceTypeTopic:
		return func() error { return c.server.backend.AlterConfigs(ctx, kind, name, a) }, nil
	}
	return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "unsupported resource type %d: only topic, group and node configs can be altered", kind)
}

// checkNames rejects two changes to the same property, because their order is undefined.
func (a *ConfigAlteration) checkNames() error {
	seen := make(map[string]struct{}, len(a.Changes))
	for i := range a.Changes {
		if !first(seen, a.Changes[i].Name) {
			return kafkatype.Errorf(kafkatype.InvalidRequest, "duplicate property %q", a.Changes[i].Name)
		}
	}
	return nil
}

// alterConfigs replaces the whole config of topics, groups and nodes. Properties that the request
// omits revert to their inherited values. Current tools use IncrementalAlterConfigs instead.
func alterConfigs(ctx context.Context, c *conn, req *kmsg.AlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterConfigsResponse()
	names := make([]configResource, len(req.Resources))
	for i := range req.Resources {
		names[i] = configResource{req.Resources[i].ResourceType, req.Resources[i].ResourceName}
	}
	alter := func(i int) (fanout.Step, error) { return c.replaceConfigs(ctx, &req.Resources[i], req.ValidateOnly) }
	c.alterResources(names, alter, func(r configResource, code int16, text *string) {
		o := kmsg.NewAlterConfigsResponseResource()
		o.ResourceType, o.ResourceName, o.ErrorCode, o.ErrorMessage = r.kind, r.name, code, text
		resp.Resources = append(resp.Resources, o)
	})
	return resp
}

func (c *conn) replaceConfigs(ctx context.Context, r *kmsg.AlterConfigsRequestResource, validateOnly bool) (fanout.Step, error) {
	a := ConfigAlteration{Replace: true, ValidateOnly: validateOnly}
	for _, p := range r.Configs {
		if p.Value == nil {
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "property %q has a null value", p.Name)
		}
		a.Changes = append(a.Changes, ConfigChange{Name: p.Name, Op: ConfigSet, Value: *p.Value})
	}
	return c.alterConfig(ctx, r.ResourceType, r.ResourceName, a)
}

// incrementalAlterConfigs changes properties of topics, groups and nodes (KIP-339).
func incrementalAlterConfigs(ctx context.Context, c *conn, req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
	names := make([]configResource, len(req.Resources))
	for i := range req.Resources {
		names[i] = configResource{req.Resources[i].ResourceType, req.Resources[i].ResourceName}
	}
	alter := func(i int) (fanout.Step, error) { return c.changeConfigs(ctx, &req.Resources[i], req.ValidateOnly) }
	c.alterResources(names, alter, func(r configResource, code int16, text *string) {
		o := kmsg.NewIncrementalAlterConfigsResponseResource()
		o.ResourceType, o.ResourceName, o.ErrorCode, o.ErrorMessage = r.kind, r.name, code, text
		resp.Resources = append(resp.Resources, o)
	})
	return resp
}

func (c *conn) changeConfigs(ctx context.Context, r *kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) (fanout.Step, error) {
	a := ConfigAlteration{ValidateOnly: validateOnly}
	for _, p := range r.Configs {
		if p.Op < kmsg.IncrementalAlterConfigOpSet || p.Op > kmsg.IncrementalAlterConfigOpSubtract {
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "property %q: unknown operation %d", p.Name, p.Op)
		}
		change := ConfigChange{Name: p.Name, Op: ConfigOp(p.Op)}
		if change.Op != ConfigDelete {
			if p.Value == nil {
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "property %q has a null value", p.Name)
			}
			change.Value = *p.Value
		}
		a.Changes = append(a.Changes, change)
	}
	return c.alterConfig(ctx, r.ResourceType, r.ResourceName, a)
}
