package multiraft

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

// These durations are in election timeouts.
const (
	// trickleMemory is how long the bytes of a slow frame show that their sender is alive. It covers TCP's retransmissions.
	trickleMemory = 6
	// heldUpMax bounds how long heartbeats and their responses may wait behind slow frames.
	heldUpMax = 60
)

// trickle records that bytes of a slow frame have arrived from the node at addr.
//
// On a saturated link, heartbeats and their responses wait behind the entries. While the bytes of a slow frame
// keep arriving from a node, the pacer repeats that node's overdue heartbeats and responses, to the same effect.
// A leader whose disk hangs keeps sending the entries that a follower lacks. It therefore replies to its followers'
// responses with a NoOP, which dragonboat ignores, and which ends the repetition.
func (p *pacer) trickle(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trickles[addr] = time.Now()
	base.Signal(p.wake)
}

// forgetLeader stops extending a replica's timeout for the frames of its leader's node.
func (p *pacer) forgetLeader(shard uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.replicas[shard]; r != nil {
		r.leader = contact{}
	}
}

// isHeldUpLocked reports whether a replica's next message is overdue, and may be waiting behind a slow frame.
func (p *pacer) isHeldUpLocked(c contact, now time.Time) bool {
	_, trickles := p.trickles[c.addr]
	return trickles && now.Sub(c.at) > p.tick && now.Sub(c.at) < heldUpMax*p.timeout
}
