package coordinators

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// shareGroupOp is the operation of a shareGroupRequest.
type shareGroupOp string

const (
	registerGroup shareGroupOp = "register"
	describeGroup shareGroupOp = "describe-group"
	listTopics    shareGroupOp = "topics"
	detachTopics  shareGroupOp = "detach"
	findWorker    shareGroupOp = "worker" // to any node
)

// shareGroupRequest asks a group's coordinator for an operation that Kafka's protocol lacks.
type shareGroupRequest struct {
	Op     shareGroupOp `json:"op"`
	Group  []byte       `json:"group"`
	Topics []string     `json:"topics,omitempty"`
	// Existing keeps registerGroup from creating the group.
	Existing bool `json:"existing,omitempty"`
	// Drop, with findWorker, is a job that was canceled.
	Drop *queueapi.JobID `json:"drop,omitempty"`
}

type shareGroupReply struct {
	Err         *rpc.Error                   `json:"error,omitempty"`
	Topics      []string                     `json:"topics,omitempty"`
	HasWorker   bool                         `json:"has_worker,omitempty"`
	Workers     int                          `json:"workers,omitempty"`
	TopicErrs   []*rpc.Error                 `json:"topic_errors,omitempty"`
	Description coordinator.GroupDescription `json:"description,omitzero"`
}

// RegisterShareGroup implements engine.Groups.
func (g *Groups) RegisterShareGroup(ctx context.Context, group string, topics []string) error {
	_, err := g.doShare(ctx, shareGroupRequest{Op: registerGroup, Group: []byte(group), Topics: topics})
	return err
}

// AttachShareTopics implements engine.Groups.
func (g *Groups) AttachShareTopics(ctx context.Context, group string, topics []string) error {
	_, err := g.doShare(ctx, shareGroupRequest{Op: registerGroup, Group: []byte(group), Topics: topics, Existing: true})
	return err
}

// ShareTopics implements engine.Groups.
func (g *Groups) ShareTopics(ctx context.Context, group string) ([]string, error) {
	if !g.core.HasVersion(core.QueuesVersion) {
		return nil, nil
	}
	reply, err := g.doShare(ctx, shareGroupRequest{Op: listTopics, Group: []byte(group)})
	return reply.Topics, err
}

// DeleteShareOffsets implements engine.Groups.
func (g *Groups) DeleteShareOffsets(ctx context.Context, group string, topics []string, _ coordinator.Origin) (results []coordinator.TopicResult, err error) {
	reply, err := g.doShare(ctx, shareGroupRequest{Op: detachTopics, Group: []byte(group), Topics: topics})
	for i, failed := range reply.TopicErrs[:min(len(reply.TopicErrs), len(topics))] {
		results = append(results, coordinator.TopicResult{Topic: topics[i], Err: failed.Decode()})
	}
	return results, err
}

// AskWorkers is engine.Queues.Workers and, unless drop is nil, engine.Queues.DropJob.
func (g *Groups) AskWorkers(ctx context.Context, group string, drop *queueapi.JobID) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.Timeout)
	defer cancel()
	req := shareGroupRequest{Op: findWorker, Group: []byte(group), Drop: drop}
	var workers atomic.Int64
	var all errgroup.Group
	for b := range g.core.Machine.Image().Brokers() {
		if b.ID == g.core.Self || b.Fenced {
			continue
		}
		all.Go(func() error {
			reply, err := rpc.Ask[shareGroupReply](ctx, g.core.Transport, b.RaftAddr, rpc.KindGroup, req)
			if reply.HasWorker {
				workers.Add(int64(max(reply.Workers, 1)))
			}
			return cmp.Or(err, reply.Err.Decode())
		})
	}
	own, err := g.coordinateShareGroup(ctx, &req)
	err = cmp.Or(all.Wait(), err)
	return own.Workers + int(workers.Load()), err
}

func (g *Groups) doShare(ctx context.Context, req shareGroupRequest) (reply shareGroupReply, err error) {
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
		if req.Existing {
			return reply, c.AttachShareTopics(ctx, group, req.Topics)
		}
		err = c.RegisterShareGroup(ctx, group, req.Topics)
	case describeGroup:
		reply.Description, err = c.DescribeGroup(ctx, group)
	case listTopics:
		reply.Topics, err = c.ShareTopics(ctx, group)
	case detachTopics:
		var results []coordinator.TopicResult
		results, err = c.DeleteShareOffsets(ctx, group, req.Topics, coordinator.Origin{})
		for _, r := range results {
			reply.TopicErrs = append(reply.TopicErrs, rpc.EncodeError(r.Err))
		}
	default:
		err = fmt.Errorf("%w: operation %q is not supported by this version", coordinator.ErrInvalidRequest, req.Op)
	}
	return reply, err
}

// askShareGroup makes one attempt to have another node serve a request.
func (g *Groups) askShareGroup(ctx context.Context, node base.NodeID, req shareGroupRequest) (shareGroupReply, error) {
	reply, err := rpc.Ask[shareGroupReply](ctx, g.core.Transport, g.core.RaftAddr(node), rpc.KindGroup, req)
	switch {
	case err == nil:
		return reply, reply.Err.Decode()
	case rpc.IsPermanentRejection(err), !rpc.IsTransient(err):
		return reply, err
	}
	return reply, errors.Join(coordinator.ErrNotAvailable, err)
}

func (g *Groups) serveShareGroup(ctx context.Context, req shareGroupRequest) (shareGroupReply, error) {
	reply, err := g.coordinateShareGroup(ctx, &req)
	reply.Err = rpc.EncodeError(err)
	if reply.Err != nil && reply.Err.Kind == "" { // not about the group: this node is closing, or no longer coordinates it
		return reply, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return reply, nil
}

func (g *Groups) coordinateShareGroup(ctx context.Context, req *shareGroupRequest) (shareGroupReply, error) {
	if req.Op == findWorker { // also while the Log closes and its jobs finish
		if req.Drop != nil {
			g.core.Host.DropJob(string(req.Group), *req.Drop)
		}
		n := g.core.Host.Workers(string(req.Group))
		return shareGroupReply{HasWorker: n > 0, Workers: n}, nil
	}
	if err := g.core.Host.Begin(ctx); err != nil {
		return shareGroupReply{}, err
	}
	defer g.core.Host.End()
	ctx, cancel := g.core.RequestContext(ctx, core.Request{}) // Log.Close waits for this call
	defer cancel()
	// The coordinator would skip a topic that is new to it, and miss the group's latest settings.
	if req.Op == registerGroup {
		if err := g.core.CatchUp(ctx); err != nil {
			return shareGroupReply{}, err
		}
	}
	coord, err := g.core.Host.Coordinator(ctx, true)
	if err != nil {
		return shareGroupReply{}, err
	}
	return req.run(ctx, coord)
}
