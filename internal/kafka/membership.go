package kafka

import (
	"context"
	"crypto/tls"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Membership drains and removes the nodes of a cluster.
//
// For an unknown or removed node, its methods return an *[Error] with BrokerIDNotRegistered.
//
// The methods are safe for concurrent use. They can be called on any node and for any node, whether
// that node is up or down.
type Membership interface {
	// Authorize returns an error if a client is not allowed to change nodes, or to move replicas or
	// leaders. client is the TLS state of its connection, or nil without TLS.
	Authorize(client *tls.ConnectionState) error
	// Member returns the cluster's metadata about a node, and whether the node is a member. It does
	// not block.
	Member(node int32) (m Member, ok bool)
	// SetDraining starts or cancels draining a node, which moves its replicas to other nodes. It
	// returns once the nodes know of the change; use Member to follow the progress.
	SetDraining(ctx context.Context, node int32, draining bool) error
	// Remove permanently removes a node. It is a no-op for a node that was already removed, and
	// returns an *Error with InvalidRequest if the node still has replicas.
	Remove(ctx context.Context, node int32) error
	// ReplicationFactor returns the default replication factor. It does not block.
	ReplicationFactor() int
	// SetReplicationFactor changes the default replication factor, and that of existing partitions.
	// It returns once the reassignments have started.
	SetReplicationFactor(ctx context.Context, factor int) error
}

// Member is the cluster's metadata about a node.
type Member struct {
	// Draining is true if the node's replicas are being moved to other nodes.
	Draining bool
	// Shards is the number of partition shards with a replica on the node, including replicas in
	// transit. The node can be removed when it is 0.
	Shards int
	// Obstacle is a human-readable line that explains what blocks the node's drain, or empty.
	Obstacle string
	// RaftAddr is the address at which other nodes reach the node.
	RaftAddr string
}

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
