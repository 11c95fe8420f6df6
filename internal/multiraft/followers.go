package multiraft

import (
	"context"
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// resendBytesMax is the total size up to which dragonboat may repeat entries, or guess a follower's
// position with them, until the follower makes progress.
const resendBytesMax = 16 << 10

// followers watches the Raft messages between the data shards that this node leads and their
// followers, and replaces dragonboat with a catchUp for a follower that lags. It is safe for
// concurrent use.
//
// dragonboat cannot do that work well. It has no flow control: it reads the backlog on the goroutine
// that serves all shards, overflows its send queue, and repeats what it sent. And after a restart
// it ignores the entries below its latest snapshot.
//
// During a catchUp, dragonboat's entries for the follower are dropped, and the follower's responses
// only tell dragonboat that it is alive.
type followers struct {
	node   *Node
	ctx    context.Context // canceled when the Node closes
	cancel context.CancelFunc

	mu       sync.Mutex // taken inside raftTransport.deliver
	shards   map[uint64]*ledShard
	lanes    map[string]*lane // by address
	barriers uint32           // numbers the barriers
}

// ledShard is a running data shard and, if it leads, its followers.
type ledShard struct {
	id      base.ShardID
	replica base.ReplicaID
	// startedAt is the index of the snapshot from which the replica started.
	startedAt uint64

	term      uint64
	followers map[uint64]*follower // by replica id, in term
}

// follower is the leader's record of one replica in one term.
type follower struct {
	sent  uint64 // the entry after which dragonboat's next message should continue; 0 if unknown
	acked uint64
	// resent is the size of the messages with entries that did not continue after sent, since the
	// follower's last progress or catchUp.
	resent int
	// rejected is set if the follower's last response was a rejection.
	rejected bool
	// beyondLog is set if the log lacks the entries after acked. dragonboat then sends a snapshot.
	beyondLog bool
	catchUp   *catchUp // nil while dragonboat serves the follower
}

func newFollowers(n *Node) *followers {
	f := &followers{node: n, shards: make(map[uint64]*ledShard), lanes: make(map[string]*lane)}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// add registers a replica that has started from the snapshot at the given index.
func (f *followers) add(id base.ShardID, replica base.ReplicaID, snapshot base.RaftIndex) {
	f.remove(id) // an earlier replica may have stopped by itself
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shards[uint64(id)] = &ledShard{id: id, replica: replica, startedAt: uint64(snapshot), followers: make(map[uint64]*follower)}
}

// remove forgets a replica that has stopped.
func (f *followers) remove(id base.ShardID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.shards[uint64(id)]; s != nil {
		s.resetLocked(0)
		delete(f.shards, uint64(id))
	}
}

// removeFollower forgets a replica that has left its shard.
func (f *followers) removeFollower(id base.ShardID, replica base.ReplicaID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.shards[uint64(id)]; s != nil {
		s.forgetLocked(uint64(replica))
	}
}

// termChanged ends the work of earlier terms.
func (f *followers) termChanged(shard, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.shards[shard]; s != nil && term > s.term {
		s.resetLocked(term)
	}
}

func (s *ledShard) resetLocked(term uint64) {
	s.term = term
	for id := range s.followers {
		s.forgetLocked(id)
	}
}

func (s *ledShard) forgetLocked(id uint64) {
	if to := s.followers[id]; to != nil && to.catchUp != nil {
		to.catchUp.cancel()
	}
	delete(s.followers, id)
}

// outgoing removes from dragonboat's messages to addr those that a catchUp replaces.
func (f *followers) outgoing(r *raftTransport, addr string, messages []pb.Message) []pb.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	kept := 0
	for i := range messages {
		if m := &messages[i]; m.Type != pb.Replicate || f.admitLocked(r, addr, m) {
			if kept != i {
				messages[kept] = *m
			}
			kept++
		}
	}
	return messages[:kept]
}

// admitLocked reports whether a Replicate message is to be sent.
func (f *followers) admitLocked(r *raftTransport, addr string, m *pb.Message) bool {
	s := f.shards[m.ShardID]
	if s == nil || m.Term < s.term {
		return true
	}
	if m.Term > s.term {
		s.resetLocked(m.Term)
	}
	to := s.followers[m.To]
	if to == nil {
		to = new(follower)
		s.followers[m.To] = to
	}
	if to.catchUp != nil {
		return false
	}
	last := m.LogIndex + uint64(len(m.Entries))
	// The message does not continue the previous one, so dragonboat is repeating entries or guessing the follower's
	// position. That is cheap for a few small entries, but can fill the link with large ones.
	if m.LogIndex != to.sent && len(m.Entries) > 0 {
		to.resent += m.SizeUpperLimit()
	}
	lags := last < m.Commit || // one message cannot hold the backlog
		to.sent > 0 && m.LogIndex > to.sent || // earlier messages were dropped
		to.resent > resendBytesMax
	// If an earlier catchUp has found that the log lacks the follower's entries, another would fail too. dragonboat
	// then keeps the follower, and sends it a snapshot.
	if lags && !to.beyondLog {
		f.startLocked(r, s, m.To, addr)
		return false
	}
	to.sent = last
	return true
}

// incoming records the followers' responses among the messages from addr, and replaces those that
// would make dragonboat resume sending during a catchUp.
func (f *followers) incoming(r *raftTransport, addr string, messages []pb.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		// The response cannot simply be dropped, because a leader that hears from no quorum steps down. A response to a
		// barrier is replaced even after its catchUp has ended, because its index is in no log.
		if isFollowerResponse(m.Type) && (f.observeLocked(r, addr, m) || m.LogIndex >= barrierIndex) {
			*m = aliveResponse(m)
		}
	}
}

func isFollowerResponse(t pb.MessageType) bool {
	return t == pb.ReplicateResp || t == pb.HeartbeatResp || t == pb.RateLimit
}

// aliveResponse returns a substitute for a response that only marks the follower as alive.
func aliveResponse(m *pb.Message) pb.Message {
	return pb.Message{Type: pb.ReplicateResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term}
}

// observeLocked records a response, and reports whether its sender has a catchUp.
func (f *followers) observeLocked(r *raftTransport, addr string, m *pb.Message) bool {
	s := f.shards[m.ShardID]
	if s == nil || m.To != uint64(s.replica) || m.Term != s.term && m.Term != 0 { // see Heard for term 0
		return false
	}
	from := s.followers[m.From]
	if from == nil {
		return false
	}
	progressed := m.Type == pb.ReplicateResp && !m.Reject && m.LogIndex > from.acked
	if progressed {
		from.acked, from.sent, from.resent, from.beyondLog = m.LogIndex, max(from.sent, m.LogIndex), 0, false
	}
	from.rejected = m.Reject && m.LogIndex < barrierIndex
	switch {
	case from.catchUp != nil:
		from.catchUp.observeLocked(m, progressed)
	case from.rejected && !from.beyondLog && min(m.LogIndex, m.Hint+1) <= s.startedAt:
		// The follower needs entries from before the snapshot with which this replica started. dragonboat ignores
		// those, and would send a snapshot, although the store may still have them.
		f.startLocked(r, s, m.From, addr)
	}
	return from.catchUp != nil
}

func (f *followers) startLocked(r *raftTransport, s *ledShard, replica uint64, addr string) {
	to := s.followers[replica]
	c := &catchUp{all: f, raft: r, led: s, follower: to, term: s.term, to: replica, addr: addr,
		heard: make(chan struct{}, 1), echoed: make(chan uint64, 1)}
	c.ctx, c.cancel = context.WithCancel(f.ctx)
	if to.rejected {
		c.wake()
	}
	to.catchUp, to.resent = c, 0
	f.node.wg.Go(c.run)
}

func (f *followers) laneTo(addr string) *lane {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lanes[addr] == nil {
		f.lanes[addr] = &lane{lock: make(chan struct{}, 1)}
	}
	return f.lanes[addr]
}
