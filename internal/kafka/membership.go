package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// Endpoint types of DescribeCluster (KIP-919).
const (
	endpointBrokers     = 1
	endpointControllers = 2
)

// describeCluster lists the cluster's nodes.
func describeCluster(ctx context.Context, c *conn, req *kmsg.DescribeClusterRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClusterResponse()
	cluster := c.server.backend.Cluster()
	resp.ClusterID, resp.ControllerID = cluster.ID, cluster.Controller
	resp.EndpointType = endpointBrokers
	resp.ClusterAuthorizedOperations = c.authorizedClusterOperations(ctx, req.IncludeClusterAuthorizedOperations)
	if req.Version >= 1 && req.EndpointType != endpointBrokers {
		code := kafkatype.UnsupportedEndpointType
		if req.EndpointType == endpointControllers {
			code = kafkatype.MismatchedEndpointType
		}
		resp.ErrorCode, resp.ErrorMessage = c.describe(kafkatype.Errorf(code, "only broker endpoints are supported, not controller endpoints"))
		return resp
	}
	add := func(nodes []kafkatype.Node, fenced bool) {
		for i := range nodes {
			n := &nodes[i]
			b := kmsg.NewDescribeClusterResponseBroker()
			b.NodeID, b.Rack, b.IsFenced = n.ID, rackOf(n), fenced
			b.Host, b.Port = c.endpoint(n)
			resp.Brokers = append(resp.Brokers, b)
		}
	}
	add(cluster.Nodes, false)
	if req.IncludeFencedBrokers {
		add(cluster.Down, true)
	}
	return resp
}

// unregisterBroker removes a node that has no replicas (KIP-500, KIP-631). It is served only in a
// cluster.
func unregisterBroker(ctx context.Context, c *conn, req *kmsg.UnregisterBrokerRequest) kmsg.Response {
	resp := kmsg.NewPtrUnregisterBrokerResponse()
	err := c.authorizeNodes(ctx)
	if err == nil {
		err = c.server.backend.Membership().Remove(ctx, req.BrokerID)
	}
	resp.ErrorCode, resp.ErrorMessage = c.describe(err)
	return resp
}
