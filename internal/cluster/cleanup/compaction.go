package cleanup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
)

// compactRequest asks a node to compact its replicas of some partitions. Compaction may outlast one
// call, so the caller repeats the request with the same id while the response is Running.
type compactRequest struct {
	ID         string         `json:"id"`
	Topic      engine.TopicID `json:"topic"`
	Partitions []int32        `json:"partitions"`
	Index      base.RaftIndex `json:"index"` // metadata index that the request is based on
}

type compactReply struct {
	Running bool             `json:"running,omitempty"`
	Result  engine.Compacted `json:"result"`
	// Failure is the error that ended the compaction, or "".
	Failure string `json:"failure,omitempty"`
}

const (
	// compactPollTimeout is how long a node waits before it responds with Running.
	compactPollTimeout = rpc.Timeout / 2
	// compactLease is how long a node keeps compacting without being polled.
	compactLease = 3 * rpc.Timeout
	// compactSilenceMax is how long an unfenced node may fail to respond.
	compactSilenceMax = time.Minute
)

// Compact implements Topic.Compact. The nodes compact their replicas concurrently.
func (cl *Cleaner) Compact(ctx context.Context, topic engine.TopicID) (res engine.Compacted, err error) {
	t := cl.core.TopicByID(topic)
	if t == nil {
		return res, engine.ErrTopicDeleted
	}
	partitions := t.Partitions()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(cl.core.Changing, cancel)()
	img := cl.core.Machine.Image()
	at := make(map[base.NodeID][]*core.Partition)
	for _, p := range partitions {
		if shard := img.Shard(p.Shard); shard != nil {
			for _, r := range shard.Replicas {
				if r.State.Runs() {
					at[r.Node] = append(at[r.Node], p)
				}
			}
		}
	}
	nodes := slices.Sorted(maps.Keys(at))
	results, errs := make([]engine.Compacted, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			if node == cl.core.Self {
				results[i], errs[i] = cl.core.Host.Compact(ctx, t.ID, numbers(at[node]))
			} else {
				results[i], errs[i] = cl.compactAt(ctx, node, t, at[node], img.Index())
			}
			if errs[i] != nil {
				errs[i] = fmt.Errorf("leat: topic %q: compaction failed on node %d: %w", t.Name, node, errs[i])
			}
		})
	}
	wg.Wait()
	for _, r := range results {
		res.Add(r)
	}
	err = errors.Join(errs...)
	switch {
	case err != nil && t.Deleted():
		err = engine.WithTopic(t.Name, engine.ErrTopicDeleted)
	case err != nil && ctx.Err() != nil:
		err = cl.core.OrClosed(ctx.Err())
	}
	return res, err
}

// compactAt asks another node to compact its replicas of partitions.
func (cl *Cleaner) compactAt(ctx context.Context, node base.NodeID, t *core.Topic, partitions []*core.Partition, index base.RaftIndex) (engine.Compacted, error) {
	req := compactRequest{ID: rand.Text(), Topic: t.ID, Partitions: numbers(partitions), Index: index}
	for {
		switch reply, err := cl.pollCompaction(ctx, node, t, req); {
		case err != nil:
			return engine.Compacted{}, err
		case reply.Running:
		case reply.Failure != "":
			return reply.Result, errors.New(reply.Failure)
		default:
			return reply.Result, nil
		}
	}
}

// pollCompaction sends req until the node responds, for at most compactSilenceMax.
func (cl *Cleaner) pollCompaction(ctx context.Context, node base.NodeID, t *core.Topic, req compactRequest) (reply compactReply, err error) {
	began := cl.core.Clock.Now()
	for range cl.core.Attempts(ctx) {
		if b := cl.core.Machine.Image().Broker(node); b == nil || !b.Live() {
			return compactReply{}, fmt.Errorf("partitions %v: node is down; it will compact them automatically when it returns", req.Partitions)
		}
		reply, err = rpc.Call[compactReply](ctx, cl.core.Transport, cl.core.RaftAddr(node), rpc.KindCompact, req)
		var remote *multiraft.RemoteError
		switch {
		case err == nil:
			return reply, nil
		case errors.As(err, &remote) && remote.Code != rpc.CodeRetry, rpc.IsPermanentRejection(err), cl.core.Clock.Now().Sub(began) > compactSilenceMax, t.Deleted():
			return compactReply{}, fmt.Errorf("partitions %v: %w", req.Partitions, err)
		}
	}
	return compactReply{}, engine.Interrupted(context.Cause(ctx), err)
}

// remoteCompactions holds the compactions requested by other nodes, by id.
type remoteCompactions struct {
	mu sync.Mutex
	by map[string]*remoteCompaction
}

type remoteCompaction struct {
	lease *time.Timer   // cancels and forgets the compaction
	done  chan struct{} // closed when res and err are set
	res   engine.Compacted
	err   error
}

// forget removes a compaction once its result is delivered or its lease expires.
func (r *remoteCompactions) forget(id string, job *remoteCompaction) {
	r.mu.Lock()
	defer r.mu.Unlock()
	job.lease.Stop()
	if r.by[id] == job {
		delete(r.by, id)
	}
}

// serveCompact starts or polls the compaction of local replicas.
func (cl *Cleaner) serveCompact(ctx context.Context, req compactRequest) (compactReply, error) {
	ctx, cancel := context.WithTimeout(ctx, compactPollTimeout)
	defer cancel()
	job, err := cl.compactFor(ctx, req)
	if err != nil {
		return compactReply{}, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	select {
	case <-job.done:
	case <-ctx.Done():
		return compactReply{Running: true}, nil
	}
	cl.compactions.forget(req.ID, job)
	if errors.Is(job.err, engine.ErrClosed) {
		return compactReply{}, cl.core.ToCallError(multiraft.ErrClosed)
	}
	reply := compactReply{Result: job.res}
	if job.err != nil {
		reply.Failure = job.err.Error()
	}
	return reply, nil
}

// compactFor returns the compaction for req, starting it if necessary.
func (cl *Cleaner) compactFor(ctx context.Context, req compactRequest) (*remoteCompaction, error) {
	if _, err := cl.core.Await(ctx, core.AwaitRequest{Index: req.Index}); err != nil {
		return nil, err
	}
	t := cl.core.TopicByID(req.Topic)
	if t == nil {
		return nil, engine.ErrTopicDeleted // the caller will soon see the deletion
	}
	r := &cl.compactions
	r.mu.Lock()
	defer r.mu.Unlock()
	if job := r.by[req.ID]; job != nil && job.lease.Stop() {
		job.lease.Reset(compactLease)
		return job, nil
	}
	if err := cl.core.Host.Begin(ctx); err != nil {
		return nil, err
	}
	work, cancel := context.WithCancel(context.Background()) // Host.Compact ends when the Log closes
	job := &remoteCompaction{done: make(chan struct{})}
	job.lease = time.AfterFunc(compactLease, func() { cancel(); r.forget(req.ID, job) })
	if r.by == nil {
		r.by = make(map[string]*remoteCompaction)
	}
	r.by[req.ID] = job
	go func() { // Log.Close waits for it, as for any call
		defer cl.core.Host.End()
		defer cancel()
		defer close(job.done)
		job.res, job.err = cl.core.Host.Compact(work, t.ID, req.Partitions)
	}()
	return job, nil
}

func numbers(partitions []*core.Partition) (all []int32) {
	for _, p := range partitions {
		all = append(all, p.Number)
	}
	return all
}
