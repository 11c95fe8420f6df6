package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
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
	compactPollTimeout = callTimeout / 2
	// compactLease is how long a node keeps compacting without being polled.
	compactLease = 3 * callTimeout
	// compactSilenceMax is how long an unfenced node may fail to respond.
	compactSilenceMax = time.Minute
)

// Compact implements Topic.Compact. The nodes compact their replicas concurrently.
func (c *Node) Compact(ctx context.Context, topic engine.TopicID) (res engine.Compacted, err error) {
	t := c.topicByID(topic)
	if t == nil {
		return res, engine.ErrTopicDeleted
	}
	s := t.state.Load()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	img := c.machine.Image()
	at := make(map[base.NodeID][]*Partition)
	for _, p := range s.partitions {
		if shard := img.Shard(p.shard); shard != nil {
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
			if node == c.self {
				results[i], errs[i] = c.host.Compact(ctx, t.id, numbers(at[node]))
			} else {
				results[i], errs[i] = c.compactAt(ctx, node, t, at[node], img.Index())
			}
			if errs[i] != nil {
				errs[i] = fmt.Errorf("leat: topic %q: compaction failed on node %d: %w", t.name, node, errs[i])
			}
		})
	}
	wg.Wait()
	for _, r := range results {
		res.Add(r)
	}
	err = errors.Join(errs...)
	switch {
	case err != nil && t.deleted.Load():
		err = engine.WithTopic(t.name, engine.ErrTopicDeleted)
	case err != nil && ctx.Err() != nil:
		err = c.orClosed(ctx.Err())
	}
	return res, err
}

// compactAt asks another node to compact its replicas of partitions.
func (c *Node) compactAt(ctx context.Context, node base.NodeID, t *Topic, partitions []*Partition, index base.RaftIndex) (engine.Compacted, error) {
	req := compactRequest{ID: rand.Text(), Topic: t.id, Partitions: numbers(partitions), Index: index}
	clock := c.clock
	pause := base.NewBackoff(clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	for heard := clock.Now(); ; {
		if b := c.machine.Image().Broker(node); b == nil || !b.Live() {
			return engine.Compacted{}, fmt.Errorf("partitions %v: node is down; it will compact them automatically when it returns", req.Partitions)
		}
		reply, err := callJSON[compactReply](ctx, c.transport, c.raftAddr(node), callCompact, req)
		var remote *replication.RemoteError
		switch {
		case err == nil && reply.Running:
			heard = clock.Now()
			pause.Reset()
			continue
		case err == nil && reply.Failure != "":
			return reply.Result, errors.New(reply.Failure)
		case err == nil:
			return reply.Result, nil
		case errors.As(err, &remote) && remote.Code != callRetry, isPermanentRejection(err), clock.Now().Sub(heard) > compactSilenceMax, t.deleted.Load():
			return engine.Compacted{}, fmt.Errorf("partitions %v: %w", req.Partitions, err)
		}
		if ended := pause.Wait(ctx, nil); ended != nil {
			return engine.Compacted{}, errors.Join(ended, err)
		}
	}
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
func (c *Node) serveCompact(ctx context.Context, req compactRequest) (compactReply, error) {
	ctx, cancel := context.WithTimeout(ctx, compactPollTimeout)
	defer cancel()
	job, err := c.compactFor(ctx, req)
	if err != nil {
		return compactReply{}, &replication.CallError{Code: callRetry, Message: err.Error()}
	}
	select {
	case <-job.done:
	case <-ctx.Done():
		return compactReply{Running: true}, nil
	}
	c.compactions.forget(req.ID, job)
	if errors.Is(job.err, engine.ErrClosed) {
		return compactReply{}, c.toCallError(replication.ErrClosed)
	}
	reply := compactReply{Result: job.res}
	if job.err != nil {
		reply.Failure = job.err.Error()
	}
	return reply, nil
}

// compactFor returns the compaction for req, starting it if necessary.
func (c *Node) compactFor(ctx context.Context, req compactRequest) (*remoteCompaction, error) {
	if _, err := c.serveAwait(ctx, awaitRequest{Index: req.Index}); err != nil {
		return nil, err
	}
	t := c.topicByID(req.Topic)
	if t == nil {
		return nil, engine.ErrTopicDeleted // the caller will soon see the deletion
	}
	r := &c.compactions
	r.mu.Lock()
	defer r.mu.Unlock()
	if job := r.by[req.ID]; job != nil && job.lease.Stop() {
		job.lease.Reset(compactLease)
		return job, nil
	}
	if err := c.host.Begin(ctx); err != nil {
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
		defer c.host.End()
		defer cancel()
		defer close(job.done)
		job.res, job.err = c.host.Compact(work, t.id, req.Partitions)
	}()
	return job, nil
}

func numbers(partitions []*Partition) (all []int32) {
	for _, p := range partitions {
		all = append(all, p.number)
	}
	return all
}
