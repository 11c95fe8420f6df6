package coordinators

import (
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// nodeStarts follows the starts of all nodes, including this one. Any of them may have been the server of a dialed Log
// that has stopped together with it; see base.ReclaimTimeout.
type nodeStarts struct {
	notify func()                         // see OnNodeStart
	epochs map[base.NodeID]base.RaftIndex // owned by followNodes
	count  atomic.Uint64
	// started is the time of the latest start, and moved that of the latest change of a leader.
	started, moved atomic.Pointer[time.Time]
}

// OnNodeStart has notify called whenever a node has started. It must precede Start, and notify must not block.
func (g *Groups) OnNodeStart(notify func()) { g.starts.notify = notify }

// observe reports whether b, which may be nil, is live for the first time in its epoch.
func (s *nodeStarts) observe(b *raftmeta.Broker) bool {
	if b == nil || !b.Live() || s.epochs[b.ID] == b.Epoch {
		return false
	}
	if s.epochs == nil {
		s.epochs = make(map[base.NodeID]base.RaftIndex)
	}
	s.epochs[b.ID] = b.Epoch
	s.started.Store(new(time.Now()))
	s.count.Add(1)
	if s.notify != nil {
		s.notify()
	}
	return true
}

// latest returns the value of coordinator.NodeState.ServerStart. Groups are loaded on demand, so a start counts however
// long ago it was. Only during a failover it does not, because the members' Logs may still be looking for another node.
func (s *nodeStarts) latest() uint64 {
	recent := func(at *time.Time) bool { return at != nil && time.Since(*at) < base.ReclaimWindow }
	if recent(s.moved.Load()) && !recent(s.started.Load()) {
		return 0
	}
	return s.count.Load()
}
