package slownodes

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// A node with poor contact cannot judge itself, because statuses do not reach it in time. Its peers judge it instead.

// observeContact finds the peers with which a majority of the nodes has unsteady contact. One unsteady link makes no node
// sick, because either end could be at fault. Neither does a poor network, in which no node can be a witness.
func (j *judge) observeContact(unsteady []base.NodeID, now time.Time) {
	for _, id := range j.live {
		j.peer(id).unsteady.add(slices.Contains(unsteady, id), symptomDecay)
	}
	for _, id := range j.poorContacts() {
		witnesses := j.count(func(p *peer) bool {
			return p.isSteady(now) && slices.Contains(p.status.PoorContacts, id)
		})
		if j.isMajority(witnesses + 1) {
			j.peer(id).fail(PoorContact, now)
		}
	}
}

// observeCongestion finds the peers at the receiving end of a congested link. One link is enough here, because congestion has a
// direction: the receiver falls behind, and as a leader it no longer serves the sender. The other nodes must still be a
// majority with steady links.
func (j *judge) observeCongestion(congested []base.NodeID, now time.Time) {
	for _, id := range j.live {
		j.peer(id).congestion.add(slices.Contains(congested, id), symptomDecay)
	}
	for _, receiver := range j.live {
		found := slices.Contains(j.congested(), receiver)
		witnesses := 0
		for _, other := range j.live {
			p := j.peer(other)
			if other == receiver || !p.isSteady(now) || j.hasPoorContact(other, now) {
				continue
			}
			witnesses++
			found = found || slices.Contains(p.status.Congested, receiver)
		}
		if found && j.isMajority(witnesses+1) {
			j.peer(receiver).fail(PoorContact, now)
		}
	}
}

// isSteady reports whether this node hears from the peer, and has had no recent trouble with their link.
func (p *peer) isSteady(now time.Time) bool { return p.current(now) && p.unsteady == 0 }

// poorContacts returns the peers with which this node's contact keeps being unsteady.
func (j *judge) poorContacts() []base.NodeID {
	return j.nearLimit(func(p *peer) score { return p.unsteady })
}

// congested returns the peers whose link keeps being too thin for what this node sends.
func (j *judge) congested() []base.NodeID {
	return j.nearLimit(func(p *peer) score { return p.congestion })
}

// nearLimit returns the live peers whose score is at its limit, or one good sample below. Without that margin, the findings
// of two nodes would rarely overlap.
func (j *judge) nearLimit(scoreOf func(*peer) score) (nodes []base.NodeID) {
	for _, id := range j.live {
		if scoreOf(j.peer(id)) >= scoreMax-symptomDecay {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// hasPoorContact reports whether this node or any peer has that verdict on a node. To such a node, healthy ones seem to
// fail, so its own verdicts on them do not count.
func (j *judge) hasPoorContact(id base.NodeID, now time.Time) bool {
	if p := j.peers[id]; p != nil && p.backoff.running(now) && p.symptom == PoorContact {
		return true
	}
	return j.count(func(p *peer) bool { return p.current(now) && p.status.Sick[id] == PoorContact }) > 0
}
