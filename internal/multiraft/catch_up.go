package multiraft

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

const (
	// catchUpBurstBytes limits the entries in flight to one peer, across all shards. A burst is sent
	// in messages of catchUpMessageBytes, so that the follower writes while the leader reads.
	catchUpBurstBytes   = 8 << 20
	catchUpMessageBytes = 1 << 20
	// lateMax bounds how often the wait for a barrier doubles, for a follower with a slow disk or link.
	lateMax = 3
	// barrierIndex and the indexes above it are in no log. A follower rejects a message that refers
	// to one and echoes the index, after it has responded to all earlier messages.
	barrierIndex = math.MaxUint64 - math.MaxUint32
)

// errNotInLog ends a catchUp whose follower needs entries that cannot be read.
var errNotInLog = errors.New("entries are not available from the Raft log")

// catchUp sends applied entries from the store to one lagging follower, for one term. See followers
// for how it takes dragonboat's place.
//
// It sends ordinary Replicate messages, which a follower of any release accepts.
type catchUp struct {
	all      *followers
	raft     *raftTransport
	led      *ledShard
	follower *follower
	term     uint64
	to       uint64 // the follower's replica id
	addr     string

	ctx    context.Context
	cancel context.CancelFunc
	heard  chan struct{} // capacity 1; the follower responded to a heartbeat or made progress
	echoed chan uint64   // capacity 1; the follower responded to the barrier with this index

	// Guarded by all.mu.
	barrier    uint64 // index of the last barrier sent
	expired    uint64 // index of the last barrier that timed out
	late       int    // number of responses to barriers that timed out, up to lateMax
	backlogged bool   // the follower's unapplied entries exceed a burst
	lost       bool   // the follower's log ends before the index that it acknowledged

	synced bool // nothing is in flight; owned by run
}

// run sends bursts until the follower is close to the leader, and then returns it to dragonboat.
func (c *catchUp) run() {
	defer c.cancel()
	l := c.all.laneTo(c.addr)
	// dragonboat sends one more message, which is dropped, and then waits for a response.
	c.tellLeader(func() []pb.Message {
		return []pb.Message{c.response(pb.Unreachable, 0), c.response(pb.HeartbeatResp, 0)}
	})
	for progressed := false; ; {
		// The follower may be down or busy. Nothing is sent until it responds to a heartbeat or makes progress.
		if !progressed {
			select {
			case <-c.heard:
			case <-c.ctx.Done():
				return
			}
		}
		var done bool
		var err error
		progressed, done, err = c.burst(l)
		if c.ctx.Err() != nil {
			return
		}
		if err != nil {
			c.all.node.cfg.Logger.Debug("follower catch-up interrupted", "shard", c.led.id, "replica", c.to, "err", err)
		}
		if unavailable := errors.Is(err, errNotInLog); done || unavailable {
			c.tellLeader(func() []pb.Message { return c.finishLocked(unavailable) })
			return
		}
		select {
		case <-c.heard: // predates the end of the burst
		default:
		}
	}
}

// burst sends up to catchUpBurstBytes and waits until the follower has stored or dropped them. done
// reports that it has all the entries that were applied when the burst began, or has lost its log.
func (c *catchUp) burst(l *lane) (progressed, done bool, err error) {
	// This is the first burst, or the last one was interrupted. Entries may still be in flight, so the follower's
	// position must be found first, or they would be sent twice.
	if !c.synced {
		if err := c.probe(l); err != nil {
			return false, false, err
		}
	}
	if err := l.acquire(c.ctx); err != nil {
		return false, false, err
	}
	defer l.release()
	from, backlogged, lost := c.position()
	if lost {
		// The follower's log ends before an index that it has acknowledged, so it has lost its log, and would reject
		// every burst. The catchUp ends and tells dragonboat the acknowledged index. dragonboat's heartbeats then fail
		// the follower's node; see Node.checkMessage.
		return false, true, nil
	}
	// The follower stores entries faster than it applies them. More would only pile up in its memory.
	if backlogged {
		return false, false, nil
	}
	applied, err := c.all.node.cfg.Store.AppliedIndex(c.led.id)
	if err != nil {
		return false, false, fmt.Errorf("%w: %w", errNotInLog, err)
	}
	end := max(uint64(applied), c.led.startedAt) // the store does not count Raft's own entries
	if from >= end {
		return false, true, nil
	}
	c.synced = false
	if err := c.sendEntries(l, from, end); err != nil {
		return false, false, err
	}
	barrier, err := c.sendBarrier(l)
	if err == nil {
		err = c.await(barrier)
	}
	if err != nil {
		return false, false, err
	}
	at, _, _ := c.position()
	return at > from, at >= end, nil
}

// probe finds the follower's position. It waits without the lane, because a follower that is
// installing a snapshot responds to heartbeats but not to a barrier, and would delay all other shards.
func (c *catchUp) probe(l *lane) error {
	if err := l.acquire(c.ctx); err != nil {
		return err
	}
	barrier, err := c.sendBarrier(l)
	l.release()
	if err != nil {
		return err
	}
	return c.await(barrier)
}

func (c *catchUp) position() (acked uint64, backlogged, lost bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	return c.follower.acked, c.backlogged, c.lost
}

// sendBarrier sends a barrier and returns its index. A message for index 0 precedes it, to which the
// follower responds with its commit index, so its position is found without sending entries.
func (c *catchUp) sendBarrier(l *lane) (uint64, error) {
	c.all.mu.Lock()
	c.all.barriers++
	barrier := barrierIndex + uint64(c.all.barriers)
	c.barrier = barrier
	c.all.mu.Unlock()
	return barrier, c.send(l, pb.Message{}, pb.Message{LogIndex: barrier, LogTerm: c.term})
}

// await waits until the follower has responded to a barrier, and so to everything sent before it.
func (c *catchUp) await(barrier uint64) error {
	cfg := &c.all.node.cfg
	c.all.mu.Lock()
	timer := time.NewTimer(2 * time.Duration(cfg.ElectionTicks) * cfg.Tick << c.late)
	c.all.mu.Unlock()
	defer timer.Stop()
	for !c.synced {
		select {
		case index := <-c.echoed:
			c.synced = index == barrier
		case <-timer.C:
			c.all.mu.Lock()
			c.expired = barrier
			c.all.mu.Unlock()
			return ErrTimeout
		case <-c.ctx.Done():
			return c.ctx.Err()
		}
	}
	return nil
}

// sendEntries sends the committed entries (from, end], or a burst's worth of them.
func (c *catchUp) sendEntries(l *lane, from, end uint64) error {
	term, err := c.termOf(from)
	if err != nil {
		return err
	}
	m := pb.Message{LogIndex: from, LogTerm: term, Commit: end}
	for sent := 0; sent < catchUpBurstBytes && m.LogIndex < end; sent += m.SizeUpperLimit() {
		entries, err := c.read(m.LogIndex+1, end)
		if err != nil {
			return err
		}
		m.Entries = readable(entries)
		if len(m.Entries) == 0 {
			return nil // the follower waits for another leader
		}
		if err := c.send(l, m); err != nil {
			return err
		}
		last := &m.Entries[len(m.Entries)-1]
		m.LogIndex, m.LogTerm = last.Index, last.Term
	}
	return nil
}

// termOf returns the term of an entry in the log, or of the last one that was removed. Only dragonboat remembers that one,
// until the replica restarts from a later snapshot.
func (c *catchUp) termOf(index uint64) (uint64, error) {
	if index == 0 {
		return 0, nil
	}
	entries, err := c.read(index, index)
	if err == nil {
		return entries[0].Term, nil
	}
	n := c.all.node
	if err := n.enter(); err != nil {
		return 0, err
	}
	defer n.leave()
	if view, viewErr := n.host.GetLogReader(uint64(c.led.id)); viewErr == nil {
		if first, _ := view.GetRange(); first == index+1 {
			if term, err := view.Term(index); err == nil { // a compaction may have intervened
				return term, nil
			}
		}
	}
	return 0, err
}

// read returns at least one of the entries [first, last], and about catchUpMessageBytes at most.
func (c *catchUp) read(first, last uint64) (entries []pb.Entry, err error) {
	err = c.all.node.cfg.Store.LogEntries(c.led.id, c.led.replica, base.RaftIndex(first), base.RaftIndex(last+1), catchUpMessageBytes,
		func(le store.LogEntry) (bool, error) {
			e, err := decodeLogHead(le)
			entries = append(entries, e)
			return true, err
		})
	if err == nil && len(entries) == 0 {
		err = store.ErrLogRange
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotInLog, err)
	}
	return entries, nil
}

// send sends Replicate messages in the leader's name. The term is checked after the entries were
// read, because the leader of a later term may have replaced them.
func (c *catchUp) send(l *lane, messages ...pb.Message) error {
	s, err := c.all.node.Shard(c.led.id)
	if err != nil {
		return err
	}
	if leader, term, _ := s.Leader(); term != c.term || leader != c.led.replica {
		return &NotLeaderError{Shard: c.led.id, Leader: leader}
	}
	for i := range messages {
		m := &messages[i]
		m.Type, m.ShardID, m.From, m.To, m.Term = pb.Replicate, uint64(c.led.id), uint64(c.led.replica), c.to, c.term
	}
	if l.conn == nil {
		l.conn, err = c.raft.connectMessages(c.all.ctx, c.addr)
		if err != nil {
			return err
		}
		l.conn.packs = true
	}
	if err = l.conn.write(messages); err != nil {
		l.close()
	}
	return err
}

// tellLeader passes messages to the local replica. It holds all.mu until they are queued, so that no
// response of the follower overtakes them.
func (c *catchUp) tellLeader(messagesLocked func() []pb.Message) {
	_ = c.raft.deliver(func() { // fails only if the node is closing
		c.all.mu.Lock()
		defer c.all.mu.Unlock()
		c.raft.handle("", messagesLocked())
	})
}

// finishLocked returns the follower to dragonboat, and returns the messages that give dragonboat
// its position.
func (c *catchUp) finishLocked(beyondLog bool) []pb.Message {
	f := c.follower
	f.catchUp, f.sent, f.beyondLog = nil, f.acked, beyondLog
	return []pb.Message{c.response(pb.Unreachable, 0), c.response(pb.ReplicateResp, f.acked), c.response(pb.HeartbeatResp, 0)}
}

// response returns a message from the follower to the leader.
func (c *catchUp) response(t pb.MessageType, index uint64) pb.Message {
	return pb.Message{Type: t, ShardID: uint64(c.led.id), From: c.to, To: uint64(c.led.replica), Term: c.term, LogIndex: index}
}

// observeLocked handles a response of the follower, whose acknowledgement is already recorded.
func (c *catchUp) observeLocked(m *pb.Message, progressed bool) {
	// The follower has responded to a barrier after its timeout, so it is slow rather than down, and await allows it
	// more time from now on. Later barriers may have timed out meanwhile, so any expired one counts.
	if m.Reject && m.LogIndex >= barrierIndex && m.LogIndex <= c.expired {
		c.late = min(c.late+1, lateMax)
	}
	switch {
	case m.Type == pb.RateLimit:
		c.backlogged = m.Hint > catchUpBurstBytes
	case m.Reject && m.LogIndex == c.barrier:
		c.lost = m.Hint < c.follower.acked // a rejection has the follower's last index
		select {
		case <-c.echoed: // of a barrier that timed out
		default:
		}
		c.echoed <- m.LogIndex
	case m.Type == pb.HeartbeatResp || progressed:
		c.wake()
	}
}

func (c *catchUp) wake() {
	select {
	case c.heard <- struct{}{}:
	default:
	}
}

// lane is the connection that the catchUps to one peer share. It is separate from dragonboat's, so
// that heartbeats and other shards' entries do not queue behind a burst.
//
// The connection stays open between catchUps, until the peer closes it as idle or the node closes. Both nodes take a
// connection that ends for a sign of a poor link, so closing it after each of many short backlogs would make them sick.
type lane struct {
	lock chan struct{} // capacity 1; held for a burst
	conn *messageConn  // guarded by lock; nil until needed
}

// acquire waits for the lane, in order of arrival.
func (l *lane) acquire(ctx context.Context) error {
	select {
	case l.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *lane) release() { <-l.lock }

func (l *lane) close() {
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}
