package cleanup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
)

// Cleaner runs retention, compaction and trims on the nodes that lead or store a partition.
type Cleaner struct {
	core  *core.Core
	logs  *replicas.LogRetainer
	disks *health.Disks

	compactions remoteCompactions
}

// New returns a Cleaner, and registers the calls that it serves.
func New(c *core.Core, logs *replicas.LogRetainer, disks *health.Disks) *Cleaner {
	cl := &Cleaner{core: c, logs: logs, disks: disks}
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

// AnyDiskFull implements engine.Maintenance.
func (cl *Cleaner) AnyDiskFull() (full bool, changed <-chan struct{}) { return cl.disks.AnyFull() }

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
	ctx, cancel := cl.core.RequestContext(ctx, core.Request{Timeout: core.MetadataTimeout})
	defer cancel()
	var mu sync.Mutex // guards res and first
	left, err := cl.core.ReachLeaders(ctx, core.Request{}, t.Partitions(), func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
		reply, failure, err := cl.retainAt(ctx, node, t, numbers(led))
		if err != nil {
			return nil, err
		}
		// A failure on one node, such as a corrupt batch, is not retried and does not stop the other nodes.
		mu.Lock()
		defer mu.Unlock()
		res.Add(reply.Result)
		first = cmp.Or(first, failure)
		errs := make([]error, len(led))
		for i, p := range led {
			if slices.Contains(reply.Elsewhere, p.Number) {
				errs[i] = cl.core.NotLeader(p.Shard)
			}
		}
		return errs, nil
	})
	res.Failed += len(left)
	switch {
	case t.Deleted():
		return res, engine.WithTopic(t.Name, engine.ErrTopicDeleted)
	case err != nil:
		return res, cl.core.OrClosed(cmp.Or(first, err))
	case first != nil:
		first = cl.core.OrClosed(first)
	}
	if res.Partitions > 0 { // reclaim the space in the local replicas too
		for _, shard := range t.Shards() {
			if sh := cl.core.Shards.Get(shard); sh != nil {
				_ = sh.Raft.ReadIndex(ctx) // trims not yet applied are reclaimed in the next pass
			}
		}
		err = cl.core.Host.ReclaimNow(ctx)
	}
	return res, cmp.Or(first, err)
}

// retainAt asks a node to apply retention to partitions. It returns failure if the node could not, and err if the node
// did not respond.
func (cl *Cleaner) retainAt(ctx context.Context, node base.NodeID, t *core.Topic, partitions []int32) (reply retainReply, failure, err error) {
	if node == cl.core.Self {
		reply, failure = cl.retainHere(ctx, t, partitions)
		return reply, failure, nil
	}
	reply, err = rpc.Call[retainReply](ctx, cl.core.Transport, cl.core.RaftAddr(node), rpc.KindRetain, retainRequest{t.ID, partitions})
	remote, responded := errors.AsType[*multiraft.RemoteError](err)
	switch {
	case responded && remote.Code != rpc.CodeRetry, rpc.IsPermanentRejection(err):
		reply.Result.Failed = len(partitions)
		return reply, fmt.Errorf("leat: topic %q: node %d cannot apply retention: %w", t.Name, node, err), nil
	case err != nil: // the node may soon lose its leadership
		return reply, nil, &engine.LeaderError{Topic: t.Name, Partition: partitions[0], Rule: "has a leader that did not respond", Err: err}
	case reply.Failure != "":
		failure = fmt.Errorf("leat: topic %q: retention failed on node %d: %s", t.Name, node, reply.Failure)
	}
	return reply, failure, nil
}

// retainHere applies retention to those of the partitions that this node leads.
func (cl *Cleaner) retainHere(ctx context.Context, t *core.Topic, partitions []int32) (reply retainReply, err error) {
	var led []int32
	for _, p := range t.Numbered(partitions) {
		if cl.Leads(p.Handle()) {
			led = append(led, p.Number)
		} else {
			reply.Elsewhere = append(reply.Elsewhere, p.Number)
		}
	}
	if len(led) > 0 {
		reply.Result, err = cl.core.Host.Retain(ctx, t.ID, led)
	}
	return reply, err
}

func (cl *Cleaner) serveRetain(ctx context.Context, req retainRequest) (retainReply, error) {
	t := cl.core.TopicByID(req.Topic)
	if t == nil {
		return retainReply{}, engine.ErrTopicDeleted
	}
	reply, err := cl.retainHere(ctx, t, req.Partitions)
	if errors.Is(err, engine.ErrClosed) { // the caller retries at this node's successor
		return retainReply{}, cl.core.ToCallError(multiraft.ErrClosed)
	}
	if err != nil {
		reply.Failure = err.Error()
	}
	return reply, nil
}

// Stores implements engine.Maintenance.
func (cl *Cleaner) Stores(p engine.Partition) bool { return core.PartitionOf(p).Here() != nil }

// Leads implements engine.Maintenance. The leader decides for all replicas.
func (cl *Cleaner) Leads(p engine.Partition) bool {
	return cl.Stores(p) && core.PartitionOf(p).Leader().Node == cl.core.Self
}
