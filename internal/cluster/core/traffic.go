package core

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
)

// Traffic is the transport's Network, and records when bytes last arrived from each node of the cluster. It is safe
// for concurrent use.
type Traffic struct {
	replication.Network
	began time.Time
	last  sync.Map // from base.NodeID to *atomic.Int64, the time since began
}

// Observe is called by the transport for each connection, and received after each read.
func (t *Traffic) Observe(node base.NodeID) (received func()) {
	last := t.lastOf(node)
	return func() { last.Store(int64(time.Since(t.began))) }
}

// Silence returns for how long nothing has arrived from a node.
func (t *Traffic) Silence(node base.NodeID) time.Duration {
	return time.Since(t.began) - time.Duration(t.lastOf(node).Load())
}

func (t *Traffic) lastOf(node base.NodeID) *atomic.Int64 {
	last, _ := t.last.LoadOrStore(node, new(atomic.Int64))
	return last.(*atomic.Int64)
}
