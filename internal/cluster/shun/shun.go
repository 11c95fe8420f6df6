// Package shun keeps a node behind congested links from holding anything that other nodes wait for.
//
// Such a node hears its verdict too late to act on it, while its own messages may arrive at once. Raft then keeps it as a
// leader, and it takes locks that it cannot end. So its peers act instead: each shuns the node while its responses are late.
//
// Shunning is advisory. It only drops Raft messages and rejects requests, so no guarantee depends on it.
package shun

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
	// Interval is the time between calls of Update.
	Interval = time.Second
	// punctualTime is how long a node must respond in time before it is no longer shunned. It covers two probes.
	punctualTime = 5 * time.Second
	// transferTime is how long the node has to transfer its leaderships. Its followers then ignore it, and elect another.
	transferTime = 2 * time.Second
	// ignoreTime is long enough that the periods of two followers overlap for an election.
	ignoreTime = 5 * time.Second
	// ignorePeriod is the time between attempts. The pause keeps a shard available if its quorum turns out to need the leader.
	ignorePeriod = 15 * time.Second
)

var errLate = errors.New("its responses take over 2 s")

// Cluster is what a node knows about its peers.
type Cluster interface {
	// Late returns the peers whose responses arrive too late.
	Late() []base.NodeID
	// ReachesMajority reports whether a majority of the nodes responds in time.
	ReachesMajority() bool
	// Unfit reports whether a node is fenced, or sick because of poor contact.
	Unfit(base.NodeID) bool
	// Replaceable returns the shards that a node leads or has led last, and that have a quorum without it.
	Replaceable(base.NodeID) []base.ShardID
}

// Set holds the shunned peers. The zero value has none. It is safe for concurrent use, but calls of Update must not overlap.
type Set struct{ state atomic.Pointer[state] }

// state is immutable.
type state struct {
	periods map[base.NodeID]period
	ignored map[base.ShardID]base.NodeID
}

// period is when a node was first shunned, and last late.
type period struct{ began, late time.Time }

// faultKey identifies a shunned node in a statelog.Log.
type faultKey base.NodeID

func (s *Set) load() state {
	if current := s.state.Load(); current != nil {
		return *current
	}
	return state{}
}

// Has reports whether a node is shunned. It should then get no jobs, and take no locks.
func (s *Set) Has(node base.NodeID) bool {
	_, ok := s.load().periods[node]
	return ok
}

// Len returns the number of shunned nodes.
func (s *Set) Len() int { return len(s.load().periods) }

// Ignores reports whether to drop a node's Raft messages to a shard.
func (s *Set) Ignores(node base.NodeID, shard base.ShardID) bool {
	return node != 0 && s.load().ignored[shard] == node
}

// Update shuns a late node once it is unfit, and for as long as it is late: being fenced and being sick alternate, with gaps.
// A node that does not reach a majority in time shuns no other, since the fault is its own or everyone's.
func (s *Set) Update(c Cluster, faults *statelog.Log, now time.Time) {
	next := state{make(map[base.NodeID]period), make(map[base.ShardID]base.NodeID)}
	maps.Copy(next.periods, s.load().periods)
	for _, node := range slices.DeleteFunc(c.Late(), func(base.NodeID) bool { return !c.ReachesMajority() }) {
		if p, ok := next.periods[node]; ok {
			next.periods[node] = period{p.began, now}
		} else if c.Unfit(node) {
			next.periods[node] = period{now, now}
			faults.Begin(slog.LevelWarn, faultKey(node), "", errLate, "node responds too late; denying it locks, jobs and leaderships", "peer", node)
		}
	}
	for node, p := range next.periods {
		if now.Sub(p.late) >= punctualTime {
			delete(next.periods, node)
			faults.End(faultKey(node))
		} else if phase := now.Sub(p.began) % ignorePeriod; phase >= transferTime && phase < transferTime+ignoreTime {
			for _, shard := range c.Replaceable(node) {
				next.ignored[shard] = node
			}
		}
	}
	s.state.Store(&next)
}
