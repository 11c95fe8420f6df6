package multiraft

import (
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// On slow disks a round of pre-votes takes as long as the range of the random election timeouts. Two replicas would then
// usually grant each other's request, and split the vote. The pacer drops one of the grants, which Raft tolerates.

func grantsPreVote(m *pb.Message) bool { return m.Type == pb.RequestPreVoteResp && !m.Reject }

// breakTies sees the pre-votes that local replicas are about to grant. A replica that has entered the term since then
// withdraws its grant. Otherwise it yields to a lower id, once for each term, since that replica may be unable to win.
func (p *pacer) breakTies(updates []pb.Update) {
	for i := range updates {
		u := &updates[i]
		for j := range u.Messages {
			switch m := &u.Messages[j]; {
			case !grantsPreVote(m):
			case m.Term <= u.Term:
				m.To = 0 // as in dropOwnVotes
			case m.To < u.ReplicaID:
				p.yield(u.ShardID, m.Term)
			}
		}
	}
}

func (p *pacer) yield(shard, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.replicas[shard]; r != nil && r.yieldTerm != term {
		r.yieldTerm, r.yieldEnds = term, time.Now().Add(savesPerRound*p.slowest)
	}
}

// dropYielded removes the pre-votes for replicas that are yielding.
func (p *pacer) dropYielded(messages []pb.Message) []pb.Message {
	return slices.DeleteFunc(messages, func(m pb.Message) bool {
		if !grantsPreVote(&m) {
			return false
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		r := p.replicas[m.ShardID]
		return r != nil && r.yieldTerm == m.Term && time.Now().Before(r.yieldEnds)
	})
}
