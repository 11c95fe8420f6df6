package multiraft

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// A pacer's durations are in election timeouts.
const (
	// hungSave is the duration from which a save counts as a hang, which extends no timeout. It is 2.5 s by default,
	// and affects only elections. The cluster reports a hung disk later; see package health.
	hungSave = 5
	// sharedHungSave replaces it while no quorum has fast disks. The ticks and messages of a longer save could overflow
	// a replica's queue in dragonboat.
	sharedHungSave = 20
	// saveMemory is how long a slow save extends the timeouts, if a quorum has fast disks.
	saveMemory = 20
	// backoffMax bounds the extension after failed elections.
	backoffMax = 10
)

// savesPerRound is the number of saves that a request and its response can wait for: on each node, the one
// in progress and their own.
const savesPerRound = 4

// pacer extends the election timeouts of a node's replicas while disks or links are slow. The package comment explains
// why and how. It is safe for concurrent use.
//
// Pacers talk to each other in NoOP messages, which dragonboat otherwise ignores. A NoOP with a Hint is a slow voter's
// report of the duration of its saves. A NoOP from the leader means that its disk hangs.
type pacer struct {
	tick, timeout time.Duration
	transport     *Transport
	disks         diskSignal
	workers       uint64        // dragonboat's step workers
	wake          chan struct{} // capacity 1; a save has begun
	// express is express.send.
	express func(addr string, m pb.Message)

	mu       sync.Mutex
	replicas map[uint64]*pacedReplica // by shard
	saving   map[uint64]time.Time     // the start of each step worker's save in progress
	slowest  time.Duration            // of the recent saves
	slowAt   time.Time
	trickles map[string]time.Time // by address: when bytes of a slow frame last arrived
	// postponed holds, by step worker, the last message of each type between two replicas.
	postponed map[uint64][]postponedMessage
}

// pacedReplica is a pacer's record of a local replica.
type pacedReplica struct {
	id         uint64
	term, vote uint64
	// restarted is when the replica last voted or heard from its leader.
	restarted time.Time
	// jitter is in [1, 2). It keeps the replicas from campaigning together.
	jitter float64
	// failed counts the terms without a leader that preceded this one, and led reports that this one has had one.
	failed int
	led    bool
	// The replica does not campaign for yieldTerm before yieldEnds; see breakTies.
	yieldTerm uint64
	yieldEnds time.Time
	// voterSave is the duration of the saves of a slow voter, which has reported it at voterAt.
	voterSave time.Duration
	voterAt   time.Time
	leader    contact           // in term
	responses []contact         // in term
	addrs     map[uint64]string // of the other replicas in term; recorded only while the disk is slow
}

// contact is when another replica was last heard.
type contact struct {
	from uint64
	addr string
	at   time.Time
}

func newPacer(c *Config, express func(string, pb.Message)) *pacer {
	return &pacer{tick: c.Tick, timeout: time.Duration(c.ElectionTicks) * c.Tick, wake: make(chan struct{}, 1), express: express,
		transport: c.Transport, disks: disksOf(c.Transport), workers: uint64(max(c.StepWorkers, 1)), postponed: make(map[uint64][]postponedMessage),
		replicas: make(map[uint64]*pacedReplica), saving: make(map[uint64]time.Time), trickles: make(map[string]time.Time)}
}

// add registers a replica that is about to start.
func (p *pacer) add(shard base.ShardID, replica base.ReplicaID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replicas[uint64(shard)] = &pacedReplica{id: uint64(replica), led: true, addrs: make(map[uint64]string)}
}

func (p *pacer) remove(shard base.ShardID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.replicas, uint64(shard))
}

// beginSave records the terms and votes that a step worker is about to save. endSave must follow.
func (p *pacer) beginSave(worker uint64, updates []pb.Update) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.saving[worker] = now
	for i := range updates {
		u := &updates[i]
		r := p.replicas[u.ShardID]
		if r == nil || r.id != u.ReplicaID {
			continue
		}
		if u.Term == 0 || u.Term == r.term && u.Vote == r.vote {
			p.confirmReadsLocked(r, u)
			continue
		}
		// A new term begins. If the previous one never had a leader, its election has failed, and extend gives the next
		// one more time.
		if u.Term != r.term {
			r.failed++
			if r.led {
				r.failed = 0
			}
			r.led, r.leader, r.responses = r.term == 0, contact{}, nil // the term in which a replica starts is no election
			clear(r.addrs)
		}
		r.term, r.vote, r.restarted, r.jitter = u.Term, u.Vote, now, 1+rand.Float64()
	}
	base.Signal(p.wake)
}

// confirmReadsLocked lets reads bypass a slow save that changes neither the replica's term nor its vote.
func (p *pacer) confirmReadsLocked(r *pacedReplica, u *pb.Update) {
	if p.slowest == 0 {
		return
	}
	for _, m := range u.Messages {
		if addr := r.addrs[m.To]; addr != "" && confirmsRead(&m) {
			m.ShardID = u.ShardID
			p.express(addr, m)
		}
	}
}

// endSave delivers the postponed messages, so that they are the last before the worker's next step.
func (p *pacer) endSave(worker uint64) {
	now := time.Now()
	p.mu.Lock()
	p.noteSaveLocked(now, p.saving[worker], true)
	postponed := p.postponed[worker]
	delete(p.saving, worker)
	delete(p.postponed, worker)
	p.mu.Unlock()
	for _, m := range postponed {
		p.deliver(m.addr, []pb.Message{m.Message})
	}
}

func (p *pacer) deliver(addr string, messages []pb.Message) {
	if r := p.transport.raft.Load(); r != nil && len(messages) > 0 {
		_ = r.deliver(func() { r.handle(addr, messages) }) // fails only if the node is closing or has failed
	}
}

// noteSaveLocked accounts for a save that has lasted until now. One that has not ended may yet be as slow as the last.
func (p *pacer) noteSaveLocked(now, began time.Time, ended bool) {
	switch took := now.Sub(began); {
	case took >= p.hangTime():
		// The disk hangs, rather than being slow. No election should wait for it, so the extension ends.
		p.slowest = 0
	case took*savesPerRound < p.timeout:
		// The ordinary timeout is long enough for this save.
	case took >= p.slowest || ended && now.Sub(p.slowAt) > saveMemory*p.timeout/2:
		// A slower save counts at once. A faster one replaces the slowest only when that is getting old.
		p.slowest, p.slowAt = took, now
	}
}

// electionTimeout returns the shortest election timeout, as extended for this node's disk.
func (p *pacer) electionTimeout() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timeout + savesPerRound*p.slowest
}

// incoming records the messages from the node at addr.
func (p *pacer) incoming(addr string, messages []pb.Message) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	hung := p.isHungLocked(now)
	for i := range messages {
		m := &messages[i]
		r := p.replicas[m.ShardID]
		if r == nil || r.id != m.To {
			continue
		}
		// The leader is campaigning, so it has stepped down. extend must not repeat its heartbeats any longer.
		if m.Type == pb.RequestPreVote && m.From == r.leader.from {
			r.leader = contact{}
		}
		// This node's vote will wait for a slow save. A candidate with a fast disk has the short timeout, and would
		// give up before the vote arrives. It is told at once how long the saves take here, and records that below.
		asksForVote := m.Type == pb.RequestPreVote || m.Type == pb.RequestVote
		if asksForVote && p.slowest > 0 && addr != "" {
			p.express(addr, pb.Message{Type: pb.NoOP, ShardID: m.ShardID, From: r.id, To: m.From, Term: r.term, Hint: uint64(p.slowest)})
		}
		if m.Type == pb.NoOP && m.Hint > 0 {
			r.voterSave, r.voterAt = time.Duration(min(m.Hint, uint64(p.hangTime()))), now
		}
		if m.Term != r.term {
			continue
		}
		if p.slowest > 0 {
			r.addrs[m.From] = addr
		}
		switch {
		case m.From == 0:
			// Shard.forgetLeader has injected this heartbeat, because the leader's node is unreachable. The election
			// should start early, so the extension ends.
			r.restarted, r.leader = time.Time{}, contact{}
		case m.Type == pb.NoOP && m.From == r.leader.from:
			// The leader reports that its disk hangs; see below. Its slow frames no longer count as heartbeats.
			r.leader = contact{}
		case m.Type == pb.Heartbeat || m.Type == pb.Replicate:
			r.restarted, r.led, r.leader = now, true, contact{m.From, addr, now}
			// The response to this heartbeat will wait for a slow save. A leader with a fast disk extends no timeout,
			// and could step down for lack of a quorum meanwhile. It gets an empty response ahead of the save.
			if m.Type == pb.Heartbeat && p.slowest > 0 && len(p.saving) > 0 {
				p.express(addr, aliveResponse(&pb.Message{ShardID: m.ShardID, From: m.To, To: m.From, Term: m.Term}))
			}
		case m.Type == pb.HeartbeatResp || m.Type == pb.ReplicateResp || m.Type == pb.RequestVoteResp:
			r.led = r.led || m.Type != pb.RequestVoteResp
			if k := slices.IndexFunc(r.responses, func(l contact) bool { return l.from == m.From }); k >= 0 {
				r.responses[k].at = now
			} else {
				r.responses = append(r.responses, contact{m.From, addr, now})
			}
			// A leader whose disk hangs can still send old entries to a follower that lags. That follower would take
			// the slow frames for a sign of life, and deny its vote to a new leader. The NoOP tells it to stop.
			if hung && addr != "" {
				p.express(addr, pb.Message{Type: pb.NoOP, ShardID: m.ShardID, From: r.id, To: m.From, Term: r.term})
			}
		}
	}
}

// isHungLocked reports whether a save in progress counts as a hang.
func (p *pacer) isHungLocked(now time.Time) bool {
	for _, began := range p.saving {
		if now.Sub(began) >= p.hangTime() {
			return true
		}
	}
	return false
}

// run delivers the messages of extend at every tick while there may be any, until done is closed.
func (p *pacer) run(done <-chan struct{}) {
	for active := false; ; {
		if !active {
			select {
			case <-p.wake:
			case <-done:
				return
			}
		}
		select {
		case <-time.After(p.tick):
		case <-done:
			return
		}
		var messages []pb.Message
		messages, active = p.extend(time.Now())
		p.deliver("", messages)
	}
}

// extend returns the messages that extend the timeouts by a tick. Unless active, there are none before the next save.
func (p *pacer) extend(now time.Time) (messages []pb.Message, active bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.remembers(p.slowAt, now) {
		p.slowest = 0
	}
	// The first slow save must extend the timeouts while it is still running, or they would expire during it.
	for _, began := range p.saving {
		p.noteSaveLocked(now, began, false)
	}
	maps.DeleteFunc(p.trickles, func(_ string, at time.Time) bool { return now.Sub(at) > trickleMemory*p.timeout })
	for shard, r := range p.replicas {
		// The leader's heartbeat is overdue, but bytes from its node keep arriving, so it is probably behind them.
		if p.isHeldUpLocked(r.leader, now) {
			messages = append(messages, pb.Message{Type: pb.Heartbeat, ShardID: shard, From: r.leader.from, To: r.id, Term: r.term})
		}
		// One failed election is normal, for example after a split vote. Each further one adds two timeouts. If a voter
		// has reported slow saves, the election after the first failure already waits long enough for its vote.
		backoff := time.Duration(min(2*(r.failed-1), backoffMax)) * p.timeout
		if r.failed > 0 && p.remembers(r.voterAt, now) {
			backoff = max(backoff, savesPerRound*r.voterSave)
		}
		extension := max(savesPerRound*p.slowest, backoff)
		// A leader keeps the backoff that its election needed, since its followers respond as slowly as they vote.
		for _, l := range r.responses {
			if now.Sub(l.at) < extension || p.isHeldUpLocked(l, now) {
				messages = append(messages, aliveResponse(&pb.Message{ShardID: shard, From: l.from, To: r.id, Term: r.term}))
			}
		}
		// Once the term has a leader, the backoff no longer applies to the election timer. Otherwise a follower would
		// be slow to replace that leader.
		if r.led {
			extension = savesPerRound * p.slowest
		}
		// The highest LogTerm makes the requester's log count as up to date, so the replica always grants the repeated
		// vote, and restarts its election timer.
		if now.Sub(r.restarted) < time.Duration(r.jitter*float64(extension)) {
			messages = append(messages, pb.Message{Type: pb.RequestVote, ShardID: shard, From: r.vote, To: r.id, Term: r.term, LogTerm: math.MaxUint64})
		}
	}
	return messages, len(messages) > 0 || len(p.saving)+len(p.trickles) > 0 || p.slowest > 0
}

// dropOwnVotes discards a candidate's responses to the pacer's requests, for which the node would connect to
// itself. dragonboat has no address for replica 0.
func dropOwnVotes(updates []pb.Update) {
	for i := range updates {
		for j := range updates[i].Messages {
			if m := &updates[i].Messages[j]; m.Type == pb.RequestVoteResp && m.To == m.From {
				m.To = 0
			}
		}
	}
}
