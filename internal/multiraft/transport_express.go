package multiraft

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// expressQueueMax bounds the messages that wait for one peer.
const expressQueueMax = 256

// confirmsRead reports whether m is part of the round of heartbeats that confirms a linearizable read.
func confirmsRead(m *pb.Message) bool {
	return m.Hint != 0 && (m.Type == pb.Heartbeat || m.Type == pb.HeartbeatResp)
}

// express sends copies of messages ahead of a slow save. It is safe for concurrent use.
//
// dragonboat holds heartbeats and their responses back until it has saved the entries of all shards, although they
// depend only on the term. A read would then wait for five saves, and exceed the timeouts of requests.
//
// The originals follow, so a copy may be lost.
type express struct {
	node *Node

	mu     sync.Mutex
	queues map[string]chan pb.Message // by address; never closed
}

// send queues m. It does not block.
func (e *express) send(addr string, m pb.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	queue := e.queues[addr]
	if queue == nil {
		queue = make(chan pb.Message, expressQueueMax)
		e.queues[addr] = queue
		e.node.wg.Go(func() {
			e.serve(addr, queue)
			e.mu.Lock()
			defer e.mu.Unlock()
			delete(e.queues, addr)
		})
	}
	select {
	case queue <- m:
	default:
	}
}

// serve sends a queue's messages until the connection fails or is idle, or the node closes.
func (e *express) serve(addr string, queue <-chan pb.Message) {
	r, ctx := e.node.cfg.Transport.raft.Load(), e.node.followers.ctx
	if r == nil {
		return
	}
	conn, err := r.connectMessages(ctx, addr) // logs its error
	if err != nil {
		return
	}
	defer func() { conn.Close() }() // write may replace the embedded sender
	for err == nil {
		select {
		case m := <-queue:
			messages := []pb.Message{m}
			r.stalls.quiet(messages)
			err = conn.write(messages)
		case <-time.After(controlIdle):
			return
		case <-ctx.Done():
			return
		}
	}
}
