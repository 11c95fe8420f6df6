package routing

import (
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// lostQueueMax bounds the nodes waiting to be probed; further ones are dropped.
const lostQueueMax = 16

// Suspects tracks nodes that have just become unreachable: a connection ended and reconnecting
// failed. Fencing takes seconds, and Raft needs a moment to elect new leaders. A client sent to
// such a leader in between would fail, and some clients wait seconds before refreshing their
// metadata.
type Suspects struct {
	lost chan base.NodeID // capacity lostQueueMax

	mu     sync.Mutex
	until  map[base.NodeID]time.Time
	fenced map[base.NodeID]bool // as of the last AddFenced
}

// NewSuspects returns an empty set.
func NewSuspects() *Suspects {
	return &Suspects{lost: make(chan base.NodeID, lostQueueMax), until: make(map[base.NodeID]time.Time), fenced: make(map[base.NodeID]bool)}
}

// Note queues a node whose connection ended, to be probed. It does not block.
func (s *Suspects) Note(node base.NodeID) {
	select {
	case s.lost <- node:
	default: // an election timeout detects this node's failure anyway
	}
}

// Lost returns the queue that Note fills. It is never closed.
func (s *Suspects) Lost() <-chan base.NodeID { return s.lost }

// Add suspects a node until the given time.
func (s *Suspects) Add(node base.NodeID, until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until[node] = until
}

// AddFenced suspects the nodes that have been fenced since the last call, until the given time.
func (s *Suspects) AddFenced(img *raftmeta.Image, until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for b := range img.Brokers() {
		switch {
		case b.Fenced && !s.fenced[b.ID]:
			s.fenced[b.ID], s.until[b.ID] = true, until
		case !b.Fenced && s.fenced[b.ID]:
			delete(s.fenced, b.ID)
			delete(s.until, b.ID)
		}
	}
}

// At returns the nodes that are suspected at now, or nil.
func (s *Suspects) At(now time.Time) map[base.NodeID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var nodes map[base.NodeID]bool
	for node, until := range s.until {
		if !now.Before(until) {
			delete(s.until, node)
			continue
		}
		if nodes == nil {
			nodes = make(map[base.NodeID]bool)
		}
		nodes[node] = true
	}
	return nodes
}
