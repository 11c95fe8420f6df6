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
	// started is the time of the latest start, and failedOver that of the latest change of a leader that no start explains.
	started, failedOver atomic.Pointer[time.Time]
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

// observeLeaderChange notes a possible failover. Each start is followed by elections, and by the return of the node's
// shards. If those counted, a group that is loaded just after the start's window would keep its dead members.
func (s *nodeStarts) observeLeaderChange() {
	if !inReclaimWindow(s.started.Load()) {
		s.failedOver.Store(new(time.Now()))
	}
}

func inReclaimWindow(at *time.Time) bool { return at != nil && time.Since(*at) < base.ReclaimWindow }

// latest returns the value of coordinator.NodeState.ServerStart. Groups are loaded on demand, so a start counts however
// long ago it was. Only during a failover it does not, because the members' Logs may still be looking for another node.
func (s *nodeStarts) latest() uint64 {
	if inReclaimWindow(s.failedOver.Load()) && !inReclaimWindow(s.started.Load()) {
		return 0
	}
	return s.count.Load()
}
