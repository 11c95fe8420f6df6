package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Internals of Node, exported for package cluster_test_test.

// replaceReplica replaces the node's replica of a shard with a copy of itself, as a Raft snapshot does.
func replaceReplica(c *cluster.Node, shard base.ShardID) error {
	v, err := c.Core.Store.View(shard)
	if err != nil {
		return err
	}
	var stream bytes.Buffer
	if err := errors.Join(v.ExportShard(&stream, nil, nil), v.Close()); err != nil {
		return err
	}
	applied, _, err := c.Core.Store.StageShard(shard, &stream, nil, nil)
	if err != nil {
		return err
	}
	return c.Core.Store.InstallShard(shard, applied)
}

// TransferLeadership transfers the partition's shard from this node to another.
func (p *nodePartition) TransferLeadership(ctx context.Context, to base.NodeID) error {
	r, ok := p.node.Core.Machine.Image().Shard(p.Shard()).On(to)
	if !ok {
		return fmt.Errorf("node %d has no replica of shard %d", to, p.Shard())
	}
	return p.node.Core.Shards.Get(p.Shard()).Raft.Transfer(ctx, r.ID, nil)
}

// DeferredBytes returns the size of the shard's deleted data that is still on this node's disk.
func (p *nodePartition) DeferredBytes() (int64, error) {
	return p.node.Core.Store.DeferredBytes(p.Shard())
}

// ReleaseLog truncates the Raft log of the partition's shard on this node, even if a replica needs it.
func (p *nodePartition) ReleaseLog(ctx context.Context) error {
	raft := p.node.Core.Shards.Get(p.Shard()).Raft
	return errors.Join(raft.CompactLog(ctx), raft.ReleaseLog(ctx, true))
}

// LastBatch returns the header of the last batch in this node's replica.
func (p *nodePartition) LastBatch() (recordbatch.Header, error) {
	var f storetype.Fetch
	if err := p.Here().Read(&f, p.HighWatermark()-1, 1); err != nil {
		return recordbatch.Header{}, err
	}
	return recordbatch.ParseHeader(f.Batches[0])
}

// nodePartition is a node's view of a partition.
type nodePartition struct {
	*cluster.PartitionHandle
	node *cluster.Node
}

// partitionAt returns the node's view of a partition, or nil if unknown.
func partitionAt(c *cluster.Node, topic string, number int32) *nodePartition {
	if p := c.Core.Partition(base.TopicPartition{Topic: topic, Partition: number}); p != nil {
		return &nodePartition{p.Handle().(*cluster.PartitionHandle), c}
	}
	return nil
}

// Shard returns the partition's Raft group.
func (p *nodePartition) Shard() base.ShardID { return p.Partition.Shard }

// Leadership returns the partition's known leader.
func (p *nodePartition) Leadership() routing.Leadership { return p.Leader() }

// StopReconciling stops this node from transferring the shard back to its preferred leader.
func (p *nodePartition) StopReconciling() { p.node.Parts.Replicas.StopReconciling(p.Shard()) }
