package coordinators

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// Groups routes each group request to its coordinator: directly if it is local, otherwise over
// Kafka's protocol. Calls retry while the coordinator is unavailable or moving. Retries are safe,
// because heartbeats with the same epoch and offset commits are idempotent.
type Groups struct {
	core  *core.Core
	tasks core.Tasks

	Logs   loadedLogs
	starts nodeStarts
	wakes  pendingWakes
}

// NewGroups returns the node's Groups, and registers the calls that it serves.
func NewGroups(c *core.Core) *Groups {
	g := &Groups{core: c, Logs: loadedLogs{core: c}}
	g.wakes.by = make(map[base.NodeID]map[[2]string]bool)
	c.Handle(rpc.KindGroup, rpc.ToMembersOnceServing, rpc.JSONHandler(g.serveShareGroup))
	c.Handle(rpc.KindWake, rpc.ToMembersOnceServing, rpc.JSONHandler(g.serveWake))
	return g
}

// Start starts unloading the partitions that this node no longer leads, and following the members' nodes.
func (g *Groups) Start() {
	g.tasks.Go(g.unloadGroupsLoop)
	g.tasks.Go(g.followNodes)
}

// Wait waits for the goroutines of g, which end once the core is canceled.
func (g *Groups) Wait() { g.tasks.Wait() }

var (
	_ engine.Groups       = (*Groups)(nil)
	_ engine.GroupBackend = (*Groups)(nil)
)

// do calls here if this node coordinates the group, and there otherwise. It retries as core.Partition.ReachLeader does.
func (g *Groups) do(ctx context.Context, group string, here func(context.Context, *coordinator.Coordinator) error, there func(context.Context, base.NodeID) error) error {
	p, err := g.GroupPartition(ctx, group)
	if err != nil {
		return err
	}
	return p.ReachLeader(ctx, core.Request{To: core.GroupCoordinator, Until: core.Drained}, func(ctx context.Context, at routing.Leadership) error {
		if at.Node != g.core.Self {
			return groupErrorOf(group, there(ctx, at.Node))
		}
		coord, err := g.core.Host.Coordinator(ctx, true)
		if err != nil {
			return err
		}
		return here(ctx, coord)
	})
}

// Heartbeat implements engine.Groups.
func (g *Groups) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (resp coordinator.HeartbeatResponse, err error) {
	// A failed node still reaches remote coordinators, but its replicas have stopped. Its members may only leave.
	if err := g.core.Raft.Err(); err != nil && req.Epoch >= 0 {
		return resp, fmt.Errorf("%w: %w", coordinator.ErrNotAvailable, err)
	}
	err = g.do(ctx, req.Group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		resp, err = c.Heartbeat(ctx, req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		resp, err = g.heartbeatAt(ctx, node, &req)
		return err
	})
	return resp, err
}

// CommitOffsets implements engine.Groups.
func (g *Groups) CommitOffsets(ctx context.Context, req coordinator.CommitRequest) (results []coordinator.PartitionResult, err error) {
	err = g.do(ctx, req.Group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		results, err = c.CommitOffsets(ctx, req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		results, err = g.commitAt(ctx, node, req)
		return err
	})
	return results, err
}

// ResetOffsets implements engine.Groups.
func (g *Groups) ResetOffsets(ctx context.Context, req coordinator.ResetRequest) (results []coordinator.PartitionResult, err error) {
	err = g.do(ctx, req.Group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		results, err = c.ResetOffsets(ctx, req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		// A non-member may commit only for an empty group.
		results, err = g.commitAt(ctx, node, coordinator.CommitRequest{Group: req.Group, Epoch: -1, Offsets: req.Offsets})
		if errors.Is(groupErrorOf(req.Group, err), coordinator.ErrUnknownMember) {
			err = &coordinator.GroupError{Group: req.Group, Err: coordinator.ErrNonEmptyGroup}
		}
		return err
	})
	return results, err
}

// FetchOffsets implements engine.Groups.
func (g *Groups) FetchOffsets(ctx context.Context, req coordinator.FetchRequest) (offsets []coordinator.CommittedOffset, err error) {
	err = g.do(ctx, req.Group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		offsets, err = c.FetchOffsets(ctx, req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		offsets, err = g.fetchAt(ctx, node, &req)
		return err
	})
	return offsets, err
}

// DeleteOffsets implements engine.Groups.
func (g *Groups) DeleteOffsets(ctx context.Context, req coordinator.DeleteRequest) (results []coordinator.PartitionResult, err error) {
	outcome := deletion(req.Group)
	err = g.do(ctx, req.Group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		results, err = c.DeleteOffsets(ctx, req)
		return outcome(err)
	}, func(ctx context.Context, node base.NodeID) error {
		results = nil
		var tps []base.TopicPartition
		for _, t := range req.Partitions {
			for _, p := range t.Partitions {
				tps = append(tps, base.TopicPartition{Topic: t.Topic, Partition: p})
				results = append(results, coordinator.PartitionResult{Topic: t.Topic, ID: t.ID, Partition: p})
			}
		}
		errs, err := g.core.Peers.OffsetDelete(ctx, node, req.Group, tps)
		for i, e := range errs {
			if e != nil {
				results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: tps[i].Topic, Partition: tps[i].Partition, Err: groupErrorOf(req.Group, e)}
			}
		}
		return outcome(err)
	})
	return results, err
}

// ListGroups queries the coordinators of all __consumer_offsets partitions, retrying those that
// move or do not respond for up to rpc.Timeout. It then returns the partial result with an error.
func (g *Groups) ListGroups(ctx context.Context, filter coordinator.ListFilter) ([]coordinator.GroupListing, error) {
	coord, err := g.core.Host.Coordinator(ctx, true)
	if err != nil {
		return nil, err
	}
	t := g.core.Topic(engine.OffsetsTopic)
	if t == nil {
		return nil, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownTopic)
	}
	l := groupLister{g: g, coord: coord, filter: filter}
	left, err := g.core.ReachLeaders(ctx, core.Request{To: core.GroupCoordinator, Timeout: rpc.Timeout}, t.Partitions(), l.ask)
	if errors.Is(err, engine.ErrClosed) {
		return nil, engine.ErrClosed
	}
	if err != nil {
		err = fmt.Errorf("%w: groups in %d of %d partitions of %s could not be listed: %w",
			coordinator.ErrNotAvailable, len(left), len(t.Partitions()), engine.OffsetsTopic, err)
	}
	slices.SortFunc(l.all, func(a, b coordinator.GroupListing) int { return strings.Compare(a.Group, b.Group) })
	return l.all, err
}

// groupLister is the state of one ListGroups call.
type groupLister struct {
	g      *Groups
	coord  *coordinator.Coordinator
	filter coordinator.ListFilter

	mu  sync.Mutex
	all []coordinator.GroupListing
}

// ask is the core.BatchAttempt that lists the groups in partitions of __consumer_offsets.
func (l *groupLister) ask(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
	list, coordinated, err := l.listAt(ctx, node)
	if err != nil { // always retried, so that one node's error does not cut short the listing of the others
		return nil, fmt.Errorf("%w: %w", coordinator.ErrNotAvailable, err)
	}
	errs, listed := make([]error, len(led)), make(map[int32]bool)
	for i, p := range led {
		// A node that has just lost a partition responds without its groups, which must not pass for an empty
		// partition.
		listed[p.Number] = slices.Contains(coordinated, p.Number)
		if !listed[p.Number] {
			errs[i] = fmt.Errorf("%w: node %d did not list partition %d", coordinator.ErrNotCoordinator, node, p.Number)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range list {
		if listed[l.coord.PartitionFor(one.Group)] {
			l.all = append(l.all, one)
		}
	}
	return errs, nil
}

// DescribeGroup implements engine.Groups.
func (g *Groups) DescribeGroup(ctx context.Context, group string) (d coordinator.GroupDescription, err error) {
	err = g.do(ctx, group, func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		d, err = c.DescribeGroup(ctx, group)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		p, err := g.GroupPartition(ctx, group)
		if err != nil {
			return err
		}
		d, err = g.describeAt(ctx, node, group)
		// Kafka's APIs for consumer groups do not find a share group.
		mayBeShareGroup := g.core.HasVersion(core.QueuesVersion) && errors.Is(groupErrorOf(group, err), coordinator.ErrGroupNotFound)
		if mayBeShareGroup {
			var reply shareGroupReply
			reply, err = g.askShareGroup(ctx, node, shareGroupRequest{Group: []byte(group), Op: describeGroup})
			d = reply.Description
		}
		d.Partition = p.Number
		return err
	})
	return d, err
}

// deletion returns a filter for the errors of successive attempts at a deletion. It treats
// ErrGroupNotFound on a retry as success: an earlier attempt may have deleted the group and lost
// its response.
func deletion(group string) func(err error) error {
	again := false
	return func(err error) error {
		if again && errors.Is(groupErrorOf(group, err), coordinator.ErrGroupNotFound) {
			return nil
		}
		again = true
		return err
	}
}

// DeleteGroup implements engine.Groups.
func (g *Groups) DeleteGroup(ctx context.Context, group string, from coordinator.Origin) error {
	outcome := deletion(group)
	return g.do(ctx, group, func(ctx context.Context, c *coordinator.Coordinator) error {
		return outcome(c.DeleteGroup(ctx, group, from))
	}, func(ctx context.Context, node base.NodeID) error {
		return outcome(g.core.Peers.DeleteGroup(ctx, node, group))
	})
}

// Groups implements engine.GroupBackend.
func (g *Groups) Groups(*coordinator.Coordinator) engine.Groups { return g }

// GroupMembersLocal implements engine.GroupBackend.
func (g *Groups) GroupMembersLocal() bool { return false }

// GroupPartition returns a group's __consumer_offsets partition, creating the topic if necessary.
func (g *Groups) GroupPartition(ctx context.Context, group string) (*core.Partition, error) {
	coord, err := g.core.Host.Coordinator(ctx, true)
	if err != nil {
		return nil, err
	}
	t := g.core.Topic(engine.OffsetsTopic)
	if t == nil {
		return nil, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownTopic)
	}
	p := t.Partition(coord.PartitionFor(group))
	if p == nil {
		return nil, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownPartition)
	}
	return p, nil
}
