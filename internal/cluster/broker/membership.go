package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/admin"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/raftmeta"
)

// membership exposes the cluster's nodes to the Kafka listener.
type membership struct {
	core    *core.Core
	joiner  *join.Joiner
	members *admin.Members
}

var _ kafkatype.Membership = membership{}

func (m membership) Authorize(client *tls.ConnectionState) error {
	return listen.Authorize(&m.core.Config, client)
}

func (m membership) Member(node int32) (kafkatype.Member, bool) {
	img := m.core.Machine.Image()
	b := img.Broker(base.NodeID(max(node, 0))) // no node has id 0
	if b == nil || b.Removed {
		return kafkatype.Member{}, false
	}
	return kafkatype.Member{Draining: b.Draining, Shards: core.CountShards(img, uint64(node)), Obstacle: m.members.DrainObstacle(img, b.ID), RaftAddr: m.joiner.Locations().Resolve(b.RaftAddr)}, true
}

func (m membership) SetDraining(ctx context.Context, node int32, draining bool) error {
	if node < 1 {
		return noNode(node)
	}
	if err := m.core.Host.Begin(ctx); err != nil {
		return err
	}
	defer m.core.Host.End()
	return membershipError(m.members.SetDraining(ctx, uint64(node), draining))
}

func (m membership) Remove(ctx context.Context, node int32) error {
	if node < 1 {
		return noNode(node)
	}
	return membershipError(m.members.RemoveNode(ctx, uint64(node)))
}

func (m membership) ReplicationFactor() int {
	return m.core.Machine.Image().Settings().DefaultReplicationFactor
}

func (m membership) SetReplicationFactor(ctx context.Context, factor int) error {
	return m.members.SetDefaultReplicationFactor(ctx, factor)
}

// noNode returns the error for an invalid node id.
func noNode(node int32) error {
	return &kafkatype.Error{Code: kafkatype.BrokerIDNotRegistered, Text: fmt.Sprintf("no node has id %d", node)}
}

// membershipError maps a metadata rejection to Kafka's error code.
func membershipError(err error) error {
	if errors.Is(err, engine.ErrTooFewNodes) {
		return &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: err.Error()}
	}
	var rejected *raftmeta.Error
	if !errors.As(err, &rejected) {
		return err
	}
	switch rejected.Code {
	case raftmeta.UnknownNode, raftmeta.NodeRemoved:
		return &kafkatype.Error{Code: kafkatype.BrokerIDNotRegistered, Text: rejected.Message}
	case raftmeta.HasReplicas:
		return &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: rejected.Message}
	}
	return err
}

// Membership implements engine.Broker.
func (br *Broker) Membership() kafkatype.Membership {
	return membership{br.core, br.joiner, br.members}
}

// CheckPlacement implements engine.Broker. It rejects manual assignments, because partitions share
// the replicas of their shard.
func (br *Broker) CheckPlacement(_ int16, assignment [][]int32) error {
	if len(assignment) > 0 {
		return &kafkatype.Error{Code: kafkatype.InvalidReplicaAssignment,
			Text: "manual replica assignment is not supported: specify a replication factor, and later reassign the " +
				"partitions of a shard together"}
	}
	return nil
}
