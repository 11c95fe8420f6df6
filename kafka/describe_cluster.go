package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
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
		code := UnsupportedEndpointType
		if req.EndpointType == endpointControllers {
			code = MismatchedEndpointType
		}
		resp.ErrorCode, resp.ErrorMessage = c.describe(errorf(code, "only broker endpoints are supported, not controller endpoints"))
		return resp
	}
	add := func(nodes []Node, fenced bool) {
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
