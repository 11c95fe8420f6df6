package multiraft

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

const (
	// bulkBytes is the size from which the entries of a batch of messages may keep a link busy.
	bulkBytes = 64 << 10
	// bulkLinger is how long such entries may remain in the socket's buffer after they were written.
	bulkLinger = 2 * time.Second
	// controlIdle is how long an unused control connection stays open. It is below the peer's idle timeout.
	controlIdle = time.Minute
	// queuedBytesMax is the size from which an entryQueue drops messages. Raft resends them.
	queuedBytesMax = 128 << 20
	// sliceBytes is the size of the entries after which a shard yields the connection to the next.
	sliceBytes = 1 << 20
)

// peerConn sends the messages of one of dragonboat's queues to a peer. It is not safe for concurrent use.
//
// That queue is first in, first out, so on a saturated link a heartbeat would wait for seconds, and the
// followers would campaign. Under bulk load, peerConn therefore moves the entries to a queue of its own, and
// sends all other messages on a second connection. Raft does not need the two in order.
type peerConn struct {
	main    *messageConn // carries all Replicate messages; owned by writer while the queue is busy
	control *messageConn // nil without bulk load
	queue   entryQueue
	writer  sync.WaitGroup
	cancel  context.CancelFunc // interrupts writer
}

var _ raftio.IConnection = (*peerConn)(nil)

func (r *raftTransport) connectPeer(ctx context.Context, addr string) (raftio.IConnection, error) {
	ctx, cancel := context.WithCancel(ctx)
	main, err := r.connectMessages(ctx, addr)
	if err != nil {
		cancel()
		return nil, err
	}
	return &peerConn{main: main, queue: entryQueue{limit: scaleQueue(r.store, queuedBytesMax)}, cancel: cancel}, nil
}

func (p *peerConn) Close() {
	p.cancel()
	p.writer.Wait()
	p.main.Close()
	p.closeControl()
}

func (p *peerConn) closeControl() {
	if p.control != nil {
		p.control.Close()
		p.control = nil
	}
}

func (p *peerConn) SendMessageBatch(batch pb.MessageBatch) (err error) {
	r, messages, quiet := p.main.raft, batch.Requests, controlIdle
	if p.control != nil {
		messages, quiet, err = p.queue.admit(messages)
		if err != nil {
			return err
		}
	}
	r.stalls.quiet(messages)
	messages = r.followers.outgoing(r, p.main.addr, messages)
	// Without recent bulk load, a heartbeat has nothing to wait behind, and all messages share the main connection.
	if quiet >= bulkLinger && entryBytes(messages...) < bulkBytes {
		if quiet >= controlIdle {
			p.closeControl()
		}
		return p.main.write(messages)
	}
	if p.control == nil { // before the entries, which would delay the handshake
		p.control, err = r.connectMessages(p.main.ctx, p.main.addr)
		if err != nil {
			return p.main.write(messages) // the error is logged, and one connection is better than none
		}
	}
	others, idle := p.queue.push(messages)
	if idle {
		p.writer.Go(func() { p.queue.drain(p.main.write) })
	}
	if len(others) == 0 {
		return nil
	}
	return p.control.write(others)
}

func entryBytes(messages ...pb.Message) (n int) {
	for i := range messages {
		for j := range messages[i].Entries {
			n += len(messages[i].Entries[j].Cmd)
		}
	}
	return n
}

// entryQueue holds Replicate messages, in order for each follower. It serves the followers round-robin, so that a
// busy shard does not delay the others.
type entryQueue struct {
	limit int // queuedBytesMax, scaled

	mu       sync.Mutex
	streams  []*entryStream // with messages that are queued or being written; drain runs while there are any
	bytes    int
	lastBulk time.Time // when a write of bulkBytes last ended
	err      error     // of a write; permanent
}

// entryStream is the queue of one follower.
type entryStream struct {
	shard, to uint64
	term, end uint64 // of the last message, and the index of its last entry
	messages  []pb.Message
}

func (q *entryQueue) streamLocked(m *pb.Message) *entryStream {
	for _, s := range q.streams {
		if s.shard == m.ShardID && s.to == m.To {
			return s
		}
	}
	return nil
}

// admit removes the Replicate messages that exceed the queue's limit or repeat its entries: dragonboat takes a
// heartbeat that has overtaken them for proof of their loss. quiet is the time since the last bulk load, and 0
// while the queue is busy.
func (q *entryQueue) admit(messages []pb.Message) (_ []pb.Message, quiet time.Duration, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.streams) == 0 {
		return messages, time.Since(q.lastBulk), q.err
	}
	return slices.DeleteFunc(messages, func(m pb.Message) bool {
		if m.Type != pb.Replicate {
			return false
		}
		s := q.streamLocked(&m)
		if s == nil { // a shard without a backlog must not lose its few entries
			return q.bytes >= q.limit && entryBytes(m) >= bulkBytes
		}
		return q.bytes >= q.limit || s.term == m.Term && m.LogIndex < s.end
	}), 0, q.err
}

// push queues the Replicate messages and returns the others. If the queue was idle, the caller must run drain.
func (q *entryQueue) push(messages []pb.Message) (others []pb.Message, idle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	others, idle = messages[:0], len(q.streams) == 0
	for _, m := range messages {
		if m.Type != pb.Replicate {
			others = append(others, m)
			continue
		}
		s := q.streamLocked(&m)
		if s == nil {
			s = &entryStream{shard: m.ShardID, to: m.To}
			q.streams = append(q.streams, s)
		}
		s.term, s.end, s.messages = m.Term, m.LogIndex+uint64(len(m.Entries)), append(s.messages, m)
		q.bytes += entryOverheadBytes + entryBytes(m)
	}
	return others, idle && len(q.streams) > 0
}

// drain writes the messages until the queue is idle, or a write fails.
func (q *entryQueue) drain(write func([]pb.Message) error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.streams) > 0 && q.err == nil {
		slice := q.takeLocked()
		q.mu.Unlock()
		err := write(slice)
		q.mu.Lock()
		q.err = err
		if entryBytes(slice...) >= bulkBytes {
			q.lastBulk = time.Now()
		}
		q.streams = slices.DeleteFunc(q.streams, func(s *entryStream) bool { return len(s.messages) == 0 })
	}
}

// takeLocked removes about sliceBytes of entries from the first streams, and moves those to the end.
func (q *entryQueue) takeLocked() (slice []pb.Message) {
	size := 0
	for left := len(q.streams); left > 0 && size < sliceBytes; left-- {
		s := q.streams[0]
		q.streams = append(slices.Delete(q.streams, 0, 1), s)
		for len(s.messages) > 0 && size < sliceBytes {
			rest := &s.messages[0]
			m, n := *rest, 0
			for ; n < len(m.Entries) && size < sliceBytes; n++ {
				size += len(m.Entries[n].Cmd)
			}
			// The slice ends inside a message. The rest becomes a message that continues after the last entry taken, so
			// that the follower's check of the preceding index and term succeeds.
			if n < len(m.Entries) {
				rest.LogIndex, rest.LogTerm, rest.Entries = m.Entries[n-1].Index, m.Entries[n-1].Term, m.Entries[n:]
			} else {
				*rest, s.messages = pb.Message{}, s.messages[1:]
				q.bytes -= entryOverheadBytes
			}
			m.Entries = m.Entries[:n]
			slice = append(slice, m)
		}
	}
	q.bytes -= size
	return slice
}
