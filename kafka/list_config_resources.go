package kafka

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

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
				resp.ErrorCode = int16(UnsupportedVersion) // as in Kafka, for an unknown type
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
