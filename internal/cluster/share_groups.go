package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/replication"
)

// shareGroupRequest asks a group's coordinator for an operation that Kafka's protocol lacks.
type shareGroupRequest struct {
	Op     shareOp  `json:"op"`
	Group  []byte   `json:"group"`
	Topics []string `json:"topics,omitempty"`
}

type shareGroupReply struct {
	Err         *wireError                   `json:"error,omitempty"`
	Topics      []string                     `json:"topics,omitempty"`
	HasWorker   bool                         `json:"has_worker,omitempty"`
	Description coordinator.GroupDescription `json:"description,omitzero"`
}

func (g groups) RegisterShareGroup(ctx context.Context, group string, topics []string) error {
	_, err := g.doShare(ctx, shareGroupRequest{Op: registerGroup, Group: []byte(group), Topics: topics})
	return err
}

func (g groups) ShareTopics(ctx context.Context, group string) ([]string, error) {
	if !g.c.usesQueues() {
		return nil, nil
	}
	reply, err := g.doShare(ctx, shareGroupRequest{Op: listTopics, Group: []byte(group)})
	return reply.Topics, err
}

// HasRemoteWorker implements engine.Queues.
func (c *Node) HasRemoteWorker(ctx context.Context, group string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for b := range c.machine.Image().Brokers() {
		if b.ID == c.self || b.Fenced {
			continue
		}
		reply, err := askJSON[shareGroupReply](ctx, c.transport, b.RaftAddr, callGroup, shareGroupRequest{Op: findWorker, Group: []byte(group)})
		if err == nil {
			err = reply.Err.decode()
		}
		if err != nil || reply.HasWorker {
			return reply.HasWorker, err
		}
	}
	return false, nil
}

func (g groups) doShare(ctx context.Context, req shareGroupRequest) (reply shareGroupReply, err error) {
	err = g.do(ctx, string(req.Group), func(ctx context.Context, c *coordinator.Coordinator) (err error) {
		reply, err = req.run(ctx, c)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		reply, err = g.askShareGroup(ctx, node, req)
		return err
	})
	return reply, err
}

func (req *shareGroupRequest) run(ctx context.Context, c *coordinator.Coordinator) (reply shareGroupReply, err error) {
	switch group := string(req.Group); req.Op {
	case registerGroup:
		err = c.RegisterShareGroup(ctx, group, req.Topics)
	case describeGroup:
		reply.Description, err = c.DescribeGroup(ctx, group)
	case listTopics:
		reply.Topics, err = c.ShareTopics(ctx, group)
	default:
		err = fmt.Errorf("%w: operation %q is not supported by this version", coordinator.ErrInvalidRequest, req.Op)
	}
	return reply, err
}

// askShareGroup makes one attempt to have another node serve a request.
func (g groups) askShareGroup(ctx context.Context, node base.NodeID, req shareGroupRequest) (shareGroupReply, error) {
	reply, err := askJSON[shareGroupReply](ctx, g.c.transport, g.c.raftAddr(node), callGroup, req)
	switch {
	case err == nil:
		return reply, reply.Err.decode()
	case isPermanentRejection(err), !isTransient(err):
		return reply, err
	}
	return reply, errors.Join(coordinator.ErrNotAvailable, err)
}

func (c *Node) serveShareGroup(ctx context.Context, req shareGroupRequest) (shareGroupReply, error) {
	reply, err := c.coordinateShareGroup(ctx, &req)
	if reply.Err = encodeError(err); reply.Err != nil && reply.Err.Kind == "" {
		return reply, &replication.CallError{Code: callRetry, Message: err.Error()}
	}
	return reply, nil
}

func (c *Node) coordinateShareGroup(ctx context.Context, req *shareGroupRequest) (shareGroupReply, error) {
	if req.Op == findWorker { // also while the Log closes and its jobs finish
		return shareGroupReply{HasWorker: c.host.HasWorker(string(req.Group))}, nil
	}
	if err := c.host.Begin(ctx); err != nil {
		return shareGroupReply{}, err
	}
	defer c.host.End()
	ctx, cancel := c.requestContext(ctx) // Log.Close waits for this call
	defer cancel()
	// The coordinator would skip a topic that is new to it, and miss the group's latest settings.
	if req.Op == registerGroup {
		if err := c.catchUp(ctx); err != nil {
			return shareGroupReply{}, err
		}
	}
	coord, err := c.host.Coordinator(ctx, true)
	if err != nil {
		return shareGroupReply{}, err
	}
	return req.run(ctx, coord)
}
