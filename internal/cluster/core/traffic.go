package core

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/multiraft"
)

// Traffic is the transport's Network. It records the bytes that are exchanged with each node of the cluster, drops
// the messages of shunned leaders, and tells Raft how slow the disks are. It is safe for concurrent use.
type Traffic struct {
	multiraft.Network
	began       time.Time
	peers       sync.Map // from base.NodeID to *peerTraffic
	eligibility *eligibility.Current
}

type peerTraffic struct {
	last    atomic.Int64 // the time of the last read, since Traffic.began
	surplus atomic.Int64
	// saturatedUntil is a time since Traffic.began.
	saturatedUntil atomic.Int64
}

// Observe is called by the transport for each connection, and its result for each read and write.
func (t *Traffic) Observe(node base.NodeID) func(received, sent int64) {
	p := t.of(node)
	return func(received, sent int64) {
		p.surplus.Add(sent - received)
		if received > 0 {
			p.last.Store(int64(time.Since(t.began)))
		}
	}
}

// saturatedTime is how long a link counts as saturated after the last bytes of a slow frame.
const saturatedTime = 5 * time.Second

// Trickle is called by the transport for each read of a frame that arrives slowly.
func (t *Traffic) Trickle(node base.NodeID) {
	t.of(node).saturatedUntil.Store(int64(time.Since(t.began) + saturatedTime))
}

// Saturated reports whether frames from a node have been arriving slowly.
func (t *Traffic) Saturated(node base.NodeID) bool {
	return int64(time.Since(t.began)) < t.of(node).saturatedUntil.Load()
}

// Silence returns for how long nothing has arrived from a node.
func (t *Traffic) Silence(node base.NodeID) time.Duration {
	return time.Since(t.began) - time.Duration(t.of(node).last.Load())
}

// Surplus returns the bytes that were sent to a node, less those that were received from it.
func (t *Traffic) Surplus(node base.NodeID) int64 { return t.of(node).surplus.Load() }

// Ignores is called by the transport for each Raft message.
func (t *Traffic) Ignores(node base.NodeID, shard base.ShardID) bool {
	return t.eligibility.Table().Ignores(node, shard)
}

// SlowQuorum is called by Raft's pacer.
func (t *Traffic) SlowQuorum() bool { return t.eligibility.Table().Pace().SlowQuorum }

// Stretch is called for the timeout of each Raft request.
func (t *Traffic) Stretch(d time.Duration) time.Duration {
	return t.eligibility.Table().Pace().Stretch(d)
}

func (t *Traffic) of(node base.NodeID) *peerTraffic {
	p, _ := t.peers.LoadOrStore(node, new(peerTraffic))
	return p.(*peerTraffic)
}
