package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/leatlog/leat/internal/base"
)

// Shard is the local replica of a shard, and has the methods common to DataShard and MetaShard. It
// is safe for concurrent use.
type Shard struct {
	node    *Node
	id      base.ShardID
	replica base.ReplicaID
	session *client.Session // no-op session: proposals are not deduplicated
	user    dragonboat.INodeUser
	backlog backlog
	retries retries
	reads   readRounds
	// machineClosed is closed when a stopped MetaShard has made the last call to its machine.
	machineClosed <-chan struct{}
	// transferring counts the leadership transfers in progress. Proposals are rejected while it is
	// nonzero.
	transferring atomic.Int32
	// suspected is the term whose leader Suspect is replacing, or 0.
	suspected atomic.Uint64
	// forgotten is the last leader that Suspect forgot. Each call stores a new pointer.
	forgotten atomic.Pointer[base.ReplicaID]

	compacting base.WaitMutex // held while the log is compacted
	// obsolete is the last entry that only other replicas can need. A snapshot covers it.
	obsolete atomic.Uint64
}

func newShard(n *Node, c ShardConfig) (*Shard, error) {
	user, err := n.host.GetNodeUser(uint64(c.Shard))
	if err != nil {
		return nil, hostError(err, c.Shard)
	}
	return &Shard{
		node:    n,
		id:      c.Shard,
		replica: c.Replica,
		session: n.host.GetNoOPSession(uint64(c.Shard)),
		user:    user,
		backlog: backlog{limit: int64(n.cfg.MaxUnappliedBytes)},
	}, nil
}

// ID returns the shard's id.
func (s *Shard) ID() base.ShardID { return s.id }

// Replica returns the id of the local replica.
func (s *Shard) Replica() base.ReplicaID { return s.replica }

// Leader returns the leader known to this node and its term; ok is false if there is none. The
// result is at least as recent as the last call to Config.OnLeaderChange, but may still be stale.
// Only ReadIndex or a proposal confirms leadership.
func (s *Shard) Leader() (leader base.ReplicaID, term uint64, ok bool) {
	if s.node.enter() != nil {
		return 0, 0, false
	}
	defer s.node.leave()
	return s.leader()
}

func (s *Shard) leader() (base.ReplicaID, uint64, bool) {
	id, term, ok, err := s.node.host.GetLeaderID(uint64(s.id))
	if err != nil {
		return 0, term, false
	}
	if !ok {
		id = 0
	}
	s.node.mu.Lock()
	told := s.node.notifiedLeaders[s.id]
	s.node.mu.Unlock()
	// OnLeaderChange may have reported a leader that GetLeaderID does not return yet. A caller that reacts to that
	// notification must not get the older result.
	if told.Term > term || told.Term == term && id == 0 {
		id, term = told.LeaderID, told.Term
	}
	return base.ReplicaID(id), term, id != 0
}

// IsLeader reports whether this replica believes that it is the leader.
func (s *Shard) IsLeader() bool {
	leader, _, ok := s.Leader()
	return ok && leader == s.replica
}

// propose proposes a command and does not retain cmd. Commands from one goroutine are applied in
// call order, if at all. batch is the key of a producer's batch, or zero.
func (s *Shard) propose(cmd []byte, batch batchKey) (*pending, error) {
	if limit := s.node.cfg.Transport.cfg.MaxFrameBytes - 1024; len(cmd) > limit {
		return nil, &TooLargeError{What: "command", Size: len(cmd), Limit: limit}
	}
	if err := s.node.enter(); err != nil {
		return nil, err
	}
	defer s.node.leave()
	if leader, _, ok := s.leader(); !ok || leader != s.replica {
		return nil, &NotLeaderError{Shard: s.id, Leader: leader}
	}
	if s.transferring.Load() > 0 {
		err := fmt.Errorf("shard %d: leadership transfer in progress: %w", s.id, ErrDropped)
		s.node.counters.proposed(err)
		return nil, err
	}
	size := int64(len(cmd)) + entryOverheadBytes
	if !s.backlog.reserve(size) {
		s.node.counters.proposed(ErrBusy)
		return nil, fmt.Errorf("shard %d: %w", s.id, ErrBusy)
	}
	timeout := s.node.proposeTimeout()
	if batch != (batchKey{}) {
		timeout = max(timeout, retryWindow)
	}
	rs, err := s.user.Propose(s.session, cmd, timeout)
	if err != nil {
		s.backlog.settled(size)
		err = fmt.Errorf("propose: %w", hostError(err, s.id))
		s.node.counters.proposed(err)
		return nil, err
	}
	s.node.counters.proposed(nil)
	p := &pending{shard: s, state: rs, bytes: size, batch: batch, began: time.Now()}
	if batch != (batchKey{}) {
		s.retries.add(p)
	}
	s.backlog.add(p)
	return p, nil
}

// entryOverheadBytes is the approximate size of an entry excluding its command.
const entryOverheadBytes = 256

// ReadIndex blocks until this replica has applied everything that was committed before the call, so
// that a subsequent local read is linearizable. While there is no leader it retries, until ctx ends
// or ProposeTimeout elapses.
func (s *Shard) ReadIndex(ctx context.Context) error {
	ctx, cancel := s.node.withTimeout(ctx)
	defer cancel()
	return s.reads.do(ctx, s.readIndex)
}

// readIndex is ReadIndex with a request of its own.
func (s *Shard) readIndex(ctx context.Context) error {
	// A request lost on the way to the leader gets no response and is retried. The timeout doubles
	// each time, because responses are slow on a loaded machine.
	attempt := 2 * s.node.pacer.electionTimeout()
	for {
		// A leader that steps down forgets the reads that it was confirming, also when it hands over its leadership
		// in a healthy cluster. Such a read must not wait for its timeout.
		leaderChanged := s.node.nextLeaderChange(s.id)
		err := s.requestUntil(ctx, leaderChanged, func(timeout time.Duration) (*dragonboat.RequestState, error) {
			return s.startReadIndex(min(timeout, attempt))
		})
		if err == nil || !Retriable(err) || errors.Is(err, ErrShardStopped) || ctx.Err() != nil {
			return err
		}
		if errors.Is(err, ErrTimeout) {
			attempt *= 2
		}
		if s.node.pause(ctx) != nil {
			return err
		}
	}
}

// startReadIndex avoids s.user.ReadIndex, which does not wake the step worker: on an idle shard, every
// read would wait for the next tick.
func (s *Shard) startReadIndex(timeout time.Duration) (*dragonboat.RequestState, error) {
	// dragonboat rounds the timeout down to ticks, and the first can come at once. The caller's context ends the wait in time.
	rs, err := s.node.host.ReadIndex(uint64(s.id), timeout+2*s.node.cfg.Tick)
	if err != nil {
		return nil, err
	}
	// The host serves the shard's current replica, which may be a successor of this one.
	if user, err := s.node.host.GetNodeUser(uint64(s.id)); err != nil || user.ReplicaID() != uint64(s.replica) {
		return nil, cmp.Or(err, dragonboat.ErrShardClosed)
	}
	return rs, nil
}

// request starts a dragonboat request and waits for its outcome.
func (s *Shard) request(ctx context.Context, begin func(timeout time.Duration) (*dragonboat.RequestState, error)) error {
	return s.requestUntil(ctx, nil, begin)
}

// requestUntil is like request, but gives up with a *NotLeaderError once lost is closed.
func (s *Shard) requestUntil(ctx context.Context, lost <-chan struct{}, begin func(timeout time.Duration) (*dragonboat.RequestState, error)) error {
	if err := s.node.enter(); err != nil {
		return err
	}
	timeout := s.node.proposeTimeout()
	if d, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(d), s.node.cfg.Tick)
	}
	rs, err := begin(timeout)
	s.node.leave()
	if err != nil {
		return hostError(err, s.id)
	}
	return (&pending{shard: s, state: rs, lost: lost}).wait(ctx)
}

// Transfer transfers leadership to a voter, and blocks until this replica sees the new leader.
// Proposals are briefly rejected, but none is lost. The leader gives up if the target has not taken
// over within 2 seconds.
//
// If ready is not nil, Transfer polls it, after proposals have stopped, to learn whether the target
// has applied everything that this replica has. A lagging target would ignore the transfer, which
// would block the shard for an election timeout. If the target is not ready soon, Transfer keeps
// leadership and returns ErrNotReady. One call of ready comes earlier, to measure how long a poll takes;
// if it fails, no proposal is rejected. ready should give up on a target that does not respond.
func (s *Shard) Transfer(ctx context.Context, to base.ReplicaID, ready func(context.Context) (bool, error)) error {
	ctx, cancel := s.node.withTimeout(ctx)
	defer cancel()
	forgotten := s.forgotten.Load()
	first, began, _ := s.Leader()
	if first == s.replica && to != s.replica {
		poll, err := measurePoll(ctx, ready)
		if err != nil {
			return s.notReady(to, err)
		}
		// A follower that has committed but unapplied entries ignores the request to take over, and under load it
		// nearly always has some. So proposals stop first, and the target gets time to apply the rest.
		s.transferring.Add(1)
		defer s.transferring.Add(-1)
		s.settleProposals(ctx)
		if ready != nil {
			if err := s.awaitReady(ctx, to, ready, transferReady+2*poll); err != nil {
				return err
			}
		}
		ctx, cancel = context.WithTimeout(ctx, transferMax)
		defer cancel()
	}
	for {
		// The target can win the election and then fail, both between two iterations of this loop. Suspect has then
		// forgotten it as the leader. Further requests would make its successor block proposals for a transfer to a
		// dead node.
		if last := s.forgotten.Load(); last != forgotten && *last == to {
			return fmt.Errorf("shard %d: replica %d is unreachable: %w", s.id, to, ErrNotReady)
		}
		if err := s.node.enter(); err != nil {
			return err
		}
		leader, term, ok := s.leader()
		if ok && leader == to {
			s.node.leave()
			return nil
		}
		// Another replica leads in a later term, so the target may have led between two iterations and passed the
		// leadership on. Further requests would take it from that replica, and it would move back and forth.
		if first == s.replica && ok && term > began {
			s.node.leave()
			return fmt.Errorf("shard %d: replica %d did not keep the leadership: %w", s.id, to, ErrNotReady)
		}
		var err error
		if ok { // repeated, because the request may be lost
			err = s.node.host.RequestLeaderTransfer(uint64(s.id), uint64(to))
		}
		s.node.leave()
		if err != nil {
			if err = hostError(err, s.id); !Retriable(err) {
				return err
			}
		}
		if err := s.node.pause(ctx); err != nil {
			return fmt.Errorf("shard %d: replica %d did not become the leader: %w", s.id, to, err)
		}
	}
}

// transferMax is how long proposals are blocked while the target takes over. dragonboat abandons an
// attempt after an election timeout, and Transfer then requests another.
const transferMax = 2 * time.Second

// transferSettle is the time that a follower gets to apply newly committed entries.
const transferSettle = 5 * time.Millisecond

// settleProposals briefly waits for followers to apply the pending proposals. A follower with
// committed but unapplied entries ignores dragonboat's TimeoutNow message, which is repeated only
// after an election timeout, during which nothing can be proposed.
func (s *Shard) settleProposals(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*s.node.cfg.Tick)
	defer cancel()
	// The first round completes after the earlier proposals, and the second sends their commit
	// index to the followers. A failure only costs time.
	for range 2 {
		if s.ReadIndex(ctx) != nil {
			return
		}
	}
	t := time.NewTimer(transferSettle)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// transferReady is how long proposals are blocked while the target catches up, in addition to the time of
// two polls. A fixed limit would fail every transfer over a slow link.
const transferReady = 100 * time.Millisecond

// measurePoll returns the duration of one call of ready, which may be nil.
func measurePoll(ctx context.Context, ready func(context.Context) (bool, error)) (time.Duration, error) {
	if ready == nil {
		return 0, nil
	}
	began := time.Now()
	_, err := ready(ctx)
	return time.Since(began), err
}

func (s *Shard) notReady(to base.ReplicaID, cause error) error {
	return errors.Join(fmt.Errorf("shard %d: replica %d: %w", s.id, to, ErrNotReady), cause)
}

func (s *Shard) awaitReady(ctx context.Context, to base.ReplicaID, ready func(context.Context) (bool, error), limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		ok, err := ready(ctx)
		if ok && err == nil {
			return nil
		}
		t := time.NewTimer(transferSettle)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return s.notReady(to, err)
		}
	}
}
