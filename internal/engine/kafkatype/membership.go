package kafkatype

import (
	"context"
	"crypto/tls"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire/properties"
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

func (m *Member) Configs() []ConfigEntry {
	draining := NewConfigEntry(properties.Draining, "false", kmsg.ConfigSourceDefaultConfig)
	if m.Draining {
		draining.Values = append([]ConfigValue{{properties.Draining, "true", kmsg.ConfigSourceDynamicBrokerConfig}}, draining.Values...)
	}
	all := []ConfigEntry{draining}
	for _, v := range []ConfigValue{
		{Name: properties.NodeShards, Value: strconv.Itoa(m.Shards)}, {Name: properties.DrainObstacle, Value: m.Obstacle}, {Name: properties.RaftAddress, Value: m.RaftAddr},
	} {
		e := NewConfigEntry(v.Name, v.Value, kmsg.ConfigSourceStaticBrokerConfig)
		e.ReadOnly = true
		all = append(all, e)
	}
	return all
}
