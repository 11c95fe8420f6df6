package queues

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/queue"
)

// replyPartBytes is the most that a response carries in one frame.
const replyPartBytes = 8 << 20

// shareForwarder carries requests for share partitions between nodes. No call waits for records: the
// leader calls back when a request that acquired nothing is worth repeating.
type shareForwarder struct {
	core  *core.Core
	host  *shareHost
	tasks *core.Tasks

	calls *core.CallLimit
	seed  maphash.Seed // for shareRequest.Waiter

	mu sync.Mutex
	// waiters holds the local members that wait for another node, for at most sharePollInterval.
	waiters map[uint64]shareWaiter
	// parts holds, for each call in flight, the start of its response. A request that was served twice
	// has two, so they are kept by the response's ID.
	parts map[uint64]map[uint64][]byte
	// due holds the waiters to notify, for each node with a notification in flight. Each comes from
	// one request of that node.
	due map[base.NodeID][]uint64
}

type shareWaiter struct {
	ledPartition
	notify func()
}

func newShareForwarder(c *core.Core, host *shareHost, tasks *core.Tasks) *shareForwarder {
	return &shareForwarder{core: c, host: host, tasks: tasks, seed: maphash.MakeSeed(), calls: c.NewCallLimit(),
		waiters: make(map[uint64]shareWaiter), parts: make(map[uint64]map[uint64][]byte), due: make(map[base.NodeID][]uint64)}
}

// send makes one attempt to have another node serve a request.
func (f *shareForwarder) send(ctx context.Context, node base.NodeID, p *core.Partition, req shareRequest) (reply shareReply, err error) {
	release, err := f.calls.Acquire(ctx, node)
	if err != nil {
		return reply, err
	}
	defer release()
	req.Acks = slices.Clone(req.Acks)
	for i := range req.Acks {
		a := &req.Acks[i]
		a.Error = queue.TruncateError(a.Error)
	}
	defer f.begin(p, &req)()
	body, err := json.Marshal(req)
	if err != nil {
		return reply, err
	}
	ctx, cancel := rpc.AttemptContext(ctx)
	defer cancel()
	body, err = f.core.Transport.Ask(ctx, f.core.RaftAddr(node), rpc.KindShare, body)
	if err != nil {
		return reply, p.CallError(err)
	}
	if len(body) < 8 {
		return reply, errShareReply
	}
	id, body := binary.BigEndian.Uint64(body), body[8:]
	f.mu.Lock()
	start := f.parts[req.Call][id]
	f.mu.Unlock()
	if start != nil {
		body = append(start, body...)
	}
	if err := reply.decode(body, len(req.Acks)); err != nil {
		return reply, err
	}
	return reply, reply.Err.Decode()
}

// begin prepares for the calls that the leader makes because of a request. The caller must call end.
func (f *shareForwarder) begin(p *core.Partition, req *shareRequest) (end func()) {
	type member struct {
		partition base.PartitionID
		group     string
		queue.Member
	}
	waiter := maphash.Comparable(f.seed, member{p.ID(), string(req.Group), req.Request.Member}) | 1
	req.Call = rand.Uint64()
	f.mu.Lock()
	defer f.mu.Unlock()
	if req.Leave != 0 {
		delete(f.waiters, waiter)
	} else if req.notify != nil && req.Request.MaxRecords > 0 {
		req.Waiter, f.waiters[waiter] = waiter, shareWaiter{ledPartition{p, p.Leader()}, req.notify}
	}
	f.parts[req.Call] = nil
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.parts, req.Call)
	}
}

// serve serves CallShare. The response is its ID, a uint64, and what the parts before it have left of
// the encoded shareReply.
func (f *shareForwarder) serve(ctx context.Context, from base.NodeID, body []byte) ([]byte, error) {
	var req shareRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	if waiter := req.Waiter; waiter != 0 {
		req.notify = func() { f.notify(from, waiter) }
	}
	reply, err := f.serveRequest(ctx, &req)
	reply.Err = rpc.EncodeError(err)
	if reply.Err != nil && reply.Err.Kind == "" {
		return nil, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	id := binary.BigEndian.AppendUint64(nil, rand.Uint64())
	body, err = reply.appendTo(slices.Clip(id))
	if err != nil || len(body) <= replyPartBytes {
		return body, err
	}
	head := append(binary.BigEndian.AppendUint64(nil, req.Call), id...)
	for body = body[len(id):]; len(body) > replyPartBytes; body = body[replyPartBytes:] {
		// Call, unlike Ask, never sends a part twice.
		if _, err := f.core.Transport.Call(ctx, f.core.RaftAddr(from), rpc.KindReplyPart, slices.Concat(head, body[:replyPartBytes])); err != nil {
			return nil, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
		}
	}
	return append(id, body...), nil
}

func (f *shareForwarder) serveRequest(ctx context.Context, req *shareRequest) (shareReply, error) {
	if req.Op == alter && req.Change.Kind == sharetype.Create { // the topic and the group's settings may be new
		if err := f.core.CatchUp(ctx); err != nil {
			return shareReply{}, err
		}
	}
	t := f.core.TopicByID(req.Topic)
	if t == nil || t.Partition(req.Partition) == nil {
		return shareReply{}, errors.New("topic is unknown to this node, or was deleted")
	}
	p := t.Partition(req.Partition)
	if p.Leader().Node != f.core.Self {
		return shareReply{}, f.core.NotLeader(p.Shard)
	}
	return f.host.serve(ctx, p, req)
}

// serveReplyPart serves CallReplyPart. The body is shareRequest.Call and the response's ID, each a uint64,
// and the next bytes of the response.
func (f *shareForwarder) serveReplyPart(_ context.Context, _ base.NodeID, body []byte) ([]byte, error) {
	if len(body) < 16 {
		return nil, errShareReply
	}
	call, id := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	f.mu.Lock()
	defer f.mu.Unlock()
	parts, ok := f.parts[call]
	if !ok {
		return nil, errors.New("the request has ended")
	}
	if parts == nil {
		parts = make(map[uint64][]byte)
		f.parts[call] = parts
	}
	parts[id] = append(parts[id], body[16:]...)
	return nil, nil
}

// notifyRequest lists the values of shareRequest.Waiter whose requests are worth repeating.
type notifyRequest struct {
	Waiters []uint64 `json:"waiters"`
}

// notify notifies a waiter on another node. It does not block.
func (f *shareForwarder) notify(node base.NodeID, waiter uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	due, sending := f.due[node]
	f.due[node] = append(due, waiter)
	if !sending {
		f.tasks.Go(func() { f.sendNotifications(node) })
	}
}

// sendNotifications notifies a node's waiters until none is due. It gives up on those that have asked
// again by themselves.
func (f *shareForwarder) sendNotifications(node base.NodeID) {
	for {
		f.mu.Lock()
		req := notifyRequest{f.due[node]}
		f.due[node] = nil
		if len(req.Waiters) == 0 {
			delete(f.due, node)
			f.mu.Unlock()
			return
		}
		f.mu.Unlock()
		ctx, cancel := context.WithTimeout(f.core.Ctx, sharePollInterval)
		for range f.core.Attempts(ctx) {
			if _, err := rpc.Ask[struct{}](ctx, f.core.Transport, f.core.RaftAddr(node), rpc.KindNotify, req); err == nil {
				break
			}
		}
		cancel()
	}
}

func (f *shareForwarder) serveNotify(_ context.Context, req notifyRequest) (struct{}, error) {
	for _, id := range req.Waiters {
		f.mu.Lock()
		w, ok := f.waiters[id]
		delete(f.waiters, id)
		f.mu.Unlock()
		if ok {
			w.notify()
		}
	}
	return struct{}{}, nil
}

// wake notifies the waiters that match.
func (f *shareForwarder) wake(match func(ledPartition) bool) {
	var due []func()
	f.mu.Lock()
	for id, w := range f.waiters {
		if match(w.ledPartition) {
			due = append(due, w.notify)
			delete(f.waiters, id)
		}
	}
	f.mu.Unlock()
	for _, notify := range due {
		notify()
	}
}
