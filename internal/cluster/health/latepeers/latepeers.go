// Package latepeers keeps a node behind congested links from holding anything that other nodes wait for.
//
// Such a node hears its verdict too late to act on it, while its own messages may arrive at once. Raft then keeps it as a
// leader, and it takes locks that it cannot end. So its peers act instead: each shuns the node while its responses are late.
//
// Shunning is advisory. It only drops Raft messages and rejects requests, so no guarantee depends on it.
package latepeers

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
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

// Set holds the shunned peers. The zero value has none. It is not safe for concurrent use.
type Set struct{ periods map[base.NodeID]period }

// period is when a node was first shunned, and last late.
type period struct{ began, late time.Time }

// faultKey identifies a shunned node in a statelog.Log.
type faultKey base.NodeID

// Update returns the shunned peers, and the shards that should now drop the Raft messages of such a peer. Call it about
// once a second, or more often.
func (s *Set) Update(c Cluster, faults *statelog.Log, now time.Time) (shunned []base.NodeID, ignored map[base.ShardID]base.NodeID) {
	if s.periods == nil {
		s.periods = make(map[base.NodeID]period)
	}
	var late []base.NodeID
	if c.ReachesMajority() { // otherwise the fault is this node's own, or everyone's
		late = c.Late()
	}
	for _, node := range late {
		// A late node is fenced at one moment and sick at another, with gaps in between. So it must be unfit only at the
		// beginning, and then stays shunned for as long as it is late.
		if p, ok := s.periods[node]; ok {
			s.periods[node] = period{p.began, now}
		} else if c.Unfit(node) {
			s.periods[node] = period{now, now}
			faults.Begin(slog.LevelWarn, faultKey(node), "", errLate, "node responds too late; denying it locks, jobs and leaderships", "peer", node)
		}
	}

	ignored = make(map[base.ShardID]base.NodeID)
	for node, p := range s.periods {
		if now.Sub(p.late) >= punctualTime {
			delete(s.periods, node)
			faults.End(faultKey(node))
			continue
		}
		if p.ignores(now) {
			for _, shard := range c.Replaceable(node) {
				ignored[shard] = node
			}
		}
	}
	return slices.Sorted(maps.Keys(s.periods)), ignored
}

// ignores reports whether the node's followers should ignore it at this point of the period.
func (p period) ignores(now time.Time) bool {
	phase := now.Sub(p.began) % ignorePeriod
	return phase >= transferTime && phase < transferTime+ignoreTime
}
