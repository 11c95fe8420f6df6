package multiraft

import (
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// postponedMessage is a message from the node at addr.
type postponedMessage struct {
	addr string
	pb.Message
}

// postpone removes the messages that can begin a term of a replica whose step worker is in a slow save.
//
// The ticks and repeated messages of a save wait in the replica's queue. If a message before them begins a term, the
// repeated ones no longer count, and the ticks end that term's election at once. The pacer therefore postpones such
// messages until a slow save ends, which is when the replica would see them anyway.
func (p *pacer) postpone(addr string, messages []pb.Message) []pb.Message {
	beginsTerm := func(m pb.Message) bool {
		return m.Type == pb.RequestPreVoteResp || m.Type == pb.RequestVote || m.Type == pb.TimeoutNow
	}
	if !slices.ContainsFunc(messages, beginsTerm) {
		return messages
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(messages, func(m pb.Message) bool {
		worker := m.ShardID%p.workers + 1 // as dragonboat assigns them
		if _, saving := p.saving[worker]; !saving || p.slowest == 0 || !beginsTerm(m) || p.replicas[m.ShardID] == nil {
			return false
		}
		p.postponed[worker] = append(slices.DeleteFunc(p.postponed[worker], func(old postponedMessage) bool {
			return old.ShardID == m.ShardID && old.From == m.From && old.Type == m.Type
		}), postponedMessage{addr, m})
		return true
	})
}
