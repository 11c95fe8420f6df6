package slownodes

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// flapOutages is the number of outages from which a leader is flapping.
	flapOutages = 3
	// outageMin is the least time between two outages. One outage costs a node several leaderships, at different moments.
	outageMin = 2 * time.Second
)

// observePoll counts the outages of the peers that have missed a poll, which began at the given time. A node that
// crashes remembers nothing, so only its peers can find that it keeps failing.
//
// deposed have just lost a leadership. The peers in cutOff run, but their link with this node is cut.
func (j *judge) observePoll(deposed, cutOff []base.NodeID, began, now time.Time) {
	absent := func(p *peer) bool { return p.heard.Before(began) || p.status.Stalled }

	// To a node that is itself isolated or overloaded, its peers seem to fail. So this node must be well, and a majority must
	// be left without the absent peers.
	well := j.status(now).canWitness() && !j.hasPoorContact(j.self, now)
	witnesses := j.count(func(p *peer) bool { return !absent(p) && p.status.canWitness() && p.unsteady == 0 })
	if !well || !j.isMajority(witnesses+1) {
		return
	}

	for _, id := range j.live {
		p := j.peer(id)
		if !absent(p) || slices.Contains(cutOff, id) {
			continue
		}
		switch {
		case p.backoff.running(now):
			// The peer is already sick, and so has no leadership to lose. It stays sick for as long as it keeps failing.
			p.lastOutage = now
			p.fail(Flapping, now)
		case slices.Contains(deposed, id) && now.Sub(p.lastOutage) >= outageMin:
			p.countOutage(now)
		}
	}
}

func (p *peer) countOutage(now time.Time) {
	if now.Sub(p.lastOutage) >= forgetAfter {
		p.outages = 0
	}
	p.outages++
	p.lastOutage = now
	if p.outages >= flapOutages {
		p.fail(Flapping, now)
	}
}

// canWitness reports whether the node is well enough to confirm the outage of another.
func (s Status) canWitness() bool { return !s.Suspicious || s.isRecovering() }
