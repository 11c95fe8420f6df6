package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
)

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
func (c *Node) Retain(ctx context.Context, topic engine.TopicID) (res engine.Retained, first error) {
	t := c.topicByID(topic)
	if t == nil {
		return res, engine.ErrTopicDeleted
	}
	s := t.state.Load()
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	pause := base.NewBackoff(c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	for left := s.partitions; ; {
		changed := c.leaders.Next()
		at := make(map[base.NodeID][]*Partition)
		for _, p := range left {
			node := c.leaderOf(p).Node
			at[node] = append(at[node], p)
		}
		left = at[0]
		delete(at, 0)
		for _, node := range slices.Sorted(maps.Keys(at)) {
			r, elsewhere, err := c.retainAt(ctx, node, t, at[node])
			res.Add(r)
			left = append(left, elsewhere...)
			if first == nil && err != nil {
				first = c.orClosed(err)
			}
		}
		if len(left) == 0 {
			break
		}
		if err := pause.Wait(ctx, changed); err != nil {
			res.Failed += len(left)
			if first == nil {
				first = c.orClosed(&engine.LeaderError{Topic: t.name, Partition: left[0].number, Rule: "has no leader that could apply retention", Err: err})
			}
			return res, first
		}
	}
	if res.Partitions > 0 { // reclaim the space in the local replicas too
		for _, shard := range t.shards() {
			if sh := c.shards.get(shard); sh != nil {
				_ = sh.raft.ReadIndex(ctx) // trims not yet applied are reclaimed in the next round
			}
		}
		err := c.host.ReclaimNow(ctx)
		if first == nil {
			first = err
		}
	}
	return res, first
}

// retainAt asks a node to apply retention to partitions, and returns those that it does not lead.
func (c *Node) retainAt(ctx context.Context, node base.NodeID, t *Topic, partitions []*Partition) (res engine.Retained, elsewhere []*Partition, err error) {
	if node == c.self {
		led := slices.DeleteFunc(slices.Clone(partitions), func(p *Partition) bool { return !c.Leads(p) })
		if len(led) > 0 {
			res, err = c.host.Retain(ctx, t.id, numbers(led))
		}
		return res, slices.DeleteFunc(partitions, func(p *Partition) bool { return slices.Contains(led, p) }), err
	}
	req := retainRequest{Topic: t.id}
	for _, p := range partitions {
		req.Partitions = append(req.Partitions, p.number)
	}
	reply, err := callJSON[retainReply](ctx, c.transport, c.raftAddr(node), callRetain, req)
	var remote *replication.RemoteError
	switch {
	case errors.As(err, &remote) && remote.Code != callRetry, isPermanentRejection(err):
		res.Failed = len(partitions)
		return res, nil, fmt.Errorf("leat: topic %q: node %d cannot apply retention: %w", t.name, node, err)
	case err != nil: // the node may soon lose its leadership
		return res, partitions, nil
	case reply.Failure != "":
		err = fmt.Errorf("leat: topic %q: retention failed on node %d: %s", t.name, node, reply.Failure)
	}
	return reply.Result, slices.DeleteFunc(partitions, func(p *Partition) bool { return !slices.Contains(reply.Elsewhere, p.number) }), err
}

// serveRetain applies retention to the requested partitions that this node leads.
func (c *Node) serveRetain(ctx context.Context, req retainRequest) (retainReply, error) {
	t := c.topicByID(req.Topic)
	if t == nil {
		return retainReply{}, engine.ErrTopicDeleted
	}
	var reply retainReply
	res, elsewhere, err := c.retainAt(ctx, c.self, t, t.numbered(req.Partitions))
	if errors.Is(err, engine.ErrClosed) {
		return retainReply{}, c.toCallError(replication.ErrClosed)
	}
	if err != nil {
		reply.Failure = err.Error()
	}
	reply.Result = res
	for _, p := range elsewhere {
		reply.Elsewhere = append(reply.Elsewhere, p.number)
	}
	return reply, nil
}

// Stores implements engine.Maintenance.
func (c *Node) Stores(p engine.Partition) bool { return c.stored(p.(*Partition)) != nil }

// Leads implements engine.Maintenance. The leader decides for all replicas.
func (c *Node) Leads(p engine.Partition) bool {
	return c.Stores(p) && c.leaderOf(p.(*Partition)).Node == c.self
}
