package cleanup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/replication"
)

// Cleaner runs retention, compaction and trims on the nodes that lead or store a partition.
type Cleaner struct {
	core *core.Core
	logs *replicas.LogRetainer

	compactions remoteCompactions
}

// New returns a Cleaner, and registers the calls that it serves.
func New(c *core.Core, logs *replicas.LogRetainer) *Cleaner {
	cl := &Cleaner{core: c, logs: logs}
	c.Handle(rpc.KindRetain, rpc.ToMembersOnceServing, rpc.JSONHandler(cl.serveRetain))
	c.Handle(rpc.KindCompact, rpc.ToMembersOnceServing, rpc.JSONHandler(cl.serveCompact))
	c.Handle(rpc.KindErase, rpc.ToMembersOnceServing, rpc.JSONHandler(cl.serveErase))
	return cl
}

var _ engine.Maintenance = (*Cleaner)(nil)

// ReleaseSpace implements engine.Maintenance. In a cluster, the Raft logs keep deleted data on disk.
func (cl *Cleaner) ReleaseSpace(ctx context.Context, bytesMin int64) {
	cl.logs.ReleaseSpace(ctx, bytesMin)
}

// retainRequest asks a node to apply retention to partitions that it leads.
type retainRequest struct {
	Topic      engine.TopicID `json:"topic"`
	Partitions []int32        `json:"partitions"`
}

type retainReply struct {
	Result engine.Retained `json:"result"`
	// Elsewhere lists the requested partitions that the node does not lead.
	Elsewhere []int32 `json:"elsewhere,omitempty"`
	// Failure is the first error, or "".
	Failure string `json:"failure,omitempty"`
}

// Retain implements Topic.ApplyRetention. Each partition's leader decides what to delete.
func (cl *Cleaner) Retain(ctx context.Context, topic engine.TopicID) (res engine.Retained, first error) {
	t := cl.core.TopicByID(topic)
	if t == nil {
		return res, engine.ErrTopicDeleted
	}
	ctx, cancel := context.WithTimeout(ctx, core.MetadataTimeout)
	defer cancel()
	defer context.AfterFunc(cl.core.Changing, cancel)()
	left := t.Partitions()
	for range cl.core.Attempts(ctx) {
		at := make(map[base.NodeID][]*core.Partition)
		for _, p := range left {
			node := p.Leader().Node
			at[node] = append(at[node], p)
		}
		left = at[0]
		delete(at, 0)
		for _, node := range slices.Sorted(maps.Keys(at)) {
			r, elsewhere, err := cl.retainAt(ctx, node, t, at[node])
			res.Add(r)
			left = append(left, elsewhere...)
			if first == nil && err != nil {
				first = cl.core.OrClosed(err)
			}
		}
		if len(left) == 0 {
			break
		}
	}
	if len(left) > 0 {
		res.Failed += len(left)
		if first == nil {
			first = cl.core.OrClosed(&engine.LeaderError{Topic: t.Name, Partition: left[0].Number, Rule: "has no leader that could apply retention", Err: context.Cause(ctx)})
		}
		return res, first
	}
	if res.Partitions > 0 { // reclaim the space in the local replicas too
		for _, shard := range t.Shards() {
			if sh := cl.core.Shards.Get(shard); sh != nil {
				_ = sh.Raft.ReadIndex(ctx) // trims not yet applied are reclaimed in the next pass
			}
		}
		err := cl.core.Host.ReclaimNow(ctx)
		if first == nil {
			first = err
		}
	}
	return res, first
}

// retainAt asks a node to apply retention to partitions, and returns those that it does not lead.
func (cl *Cleaner) retainAt(ctx context.Context, node base.NodeID, t *core.Topic, partitions []*core.Partition) (res engine.Retained, elsewhere []*core.Partition, err error) {
	if node == cl.core.Self {
		led := slices.DeleteFunc(slices.Clone(partitions), func(p *core.Partition) bool { return !cl.Leads(p.Handle()) })
		if len(led) > 0 {
			res, err = cl.core.Host.Retain(ctx, t.ID, numbers(led))
		}
		return res, slices.DeleteFunc(partitions, func(p *core.Partition) bool { return slices.Contains(led, p) }), err
	}
	req := retainRequest{Topic: t.ID}
	for _, p := range partitions {
		req.Partitions = append(req.Partitions, p.Number)
	}
	reply, err := rpc.Call[retainReply](ctx, cl.core.Transport, cl.core.RaftAddr(node), rpc.KindRetain, req)
	var remote *replication.RemoteError
	switch {
	case errors.As(err, &remote) && remote.Code != rpc.CodeRetry, rpc.IsPermanentRejection(err):
		res.Failed = len(partitions)
		return res, nil, fmt.Errorf("leat: topic %q: node %d cannot apply retention: %w", t.Name, node, err)
	case err != nil: // the node may soon lose its leadership
		return res, partitions, nil
	case reply.Failure != "":
		err = fmt.Errorf("leat: topic %q: retention failed on node %d: %s", t.Name, node, reply.Failure)
	}
	return reply.Result, slices.DeleteFunc(partitions, func(p *core.Partition) bool { return !slices.Contains(reply.Elsewhere, p.Number) }), err
}

// serveRetain applies retention to the requested partitions that this node leads.
func (cl *Cleaner) serveRetain(ctx context.Context, req retainRequest) (retainReply, error) {
	t := cl.core.TopicByID(req.Topic)
	if t == nil {
		return retainReply{}, engine.ErrTopicDeleted
	}
	var reply retainReply
	res, elsewhere, err := cl.retainAt(ctx, cl.core.Self, t, t.Numbered(req.Partitions))
	if errors.Is(err, engine.ErrClosed) {
		return retainReply{}, cl.core.ToCallError(replication.ErrClosed)
	}
	if err != nil {
		reply.Failure = err.Error()
	}
	reply.Result = res
	for _, p := range elsewhere {
		reply.Elsewhere = append(reply.Elsewhere, p.Number)
	}
	return reply, nil
}

// Stores implements engine.Maintenance.
func (cl *Cleaner) Stores(p engine.Partition) bool { return core.PartitionOf(p).Here() != nil }

// Leads implements engine.Maintenance. The leader decides for all replicas.
func (cl *Cleaner) Leads(p engine.Partition) bool {
	return cl.Stores(p) && core.PartitionOf(p).Leader().Node == cl.core.Self
}
