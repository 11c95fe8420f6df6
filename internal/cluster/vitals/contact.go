package vitals

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// observeContact judges the peers by their contact with this node. A node with poor contact cannot judge itself,
// because statuses do not reach it in time. Its peers do, if a majority agrees whose own links are steady. One unsteady link
// thus makes no node sick, and neither does a poor network.
func (j *judge) observeContact(unsteady []base.NodeID, now time.Time) {
	for _, id := range j.live {
		j.peer(id).contact.add(slices.Contains(unsteady, id), symptomDecay)
	}
	for _, id := range j.poorContacts() {
		witnesses := j.count(func(p *peer) bool {
			return p.current(now) && p.contact == 0 && slices.Contains(p.status.PoorContacts, id)
		})
		if j.isMajority(witnesses + 1) {
			j.peer(id).fail(PoorContact, now)
		}
	}
}

// poorContacts returns the peers with which this node's contact keeps being unsteady.
func (j *judge) poorContacts() []base.NodeID {
	// One good sample does not withdraw the finding, so that the findings of two nodes overlap.
	return slices.DeleteFunc(slices.Clone(j.live), func(id base.NodeID) bool { return j.peer(id).contact < scoreMax-symptomDecay })
}

// observeCongestion judges the receivers of congested links. One link is enough, because it has a direction: its receiver
// falls behind, and as a leader it no longer serves the sender. The other nodes must be a majority with steady links.
func (j *judge) observeCongestion(congested []base.NodeID, now time.Time) {
	for _, id := range j.live {
		j.peer(id).congestion.add(slices.Contains(congested, id), symptomDecay)
	}
	for _, id := range j.live {
		found, witnesses := slices.Contains(j.congested(), id), 0
		for _, other := range j.live {
			if p := j.peer(other); other != id && p.current(now) && p.contact == 0 && !j.hasPoorContact(other, now) {
				found, witnesses = found || slices.Contains(p.status.Congested, id), witnesses+1
			}
		}
		if found && j.isMajority(witnesses+1) {
			j.peer(id).fail(PoorContact, now)
		}
	}
}

// congested returns the peers whose link keeps being congested.
func (j *judge) congested() []base.NodeID {
	return slices.DeleteFunc(slices.Clone(j.live), func(id base.NodeID) bool { return j.peer(id).congestion < scoreMax-symptomDecay })
}

// hasPoorContact reports whether a node has that verdict. To such a node, healthy ones seem to fail, so its own
// verdicts on them do not count.
func (j *judge) hasPoorContact(id base.NodeID, now time.Time) bool {
	if p := j.peers[id]; p != nil && p.backoff.running(now) && p.symptom == PoorContact {
		return true
	}
	return j.count(func(p *peer) bool { return p.current(now) && p.status.Sick[id] == PoorContact }) > 0
}
