package slownodes

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// distantSamples is the number of consecutive long round trips that make a node distant. Unlike symptoms, they do
// not add up: one short round trip shows that the others have only waited behind a burst of data.
const distantSamples = 8

// observeDistance judges this node by its round trip. That raises no suspicion, since a node may be remote for
// years, during which all disks would be probed.
func (j *judge) observeDistance(roundTrip time.Duration, now time.Time) {
	near := j.count(func(p *peer) bool {
		return p.current(now) && !p.status.Distant && p.status.RoundTrip < roundTrip/slowFactor
	})
	unknown := j.count(func(p *peer) bool { return p.current(now) && p.status.RoundTrip == 0 })
	far := roundTrip >= slowMin && j.isMajority(near) && unknown == 0
	if !far {
		j.farSamples = 0
		return
	}
	j.farSamples = min(j.farSamples+1, distantSamples)
	if j.farSamples == distantSamples {
		j.distance.fail(now)
	}
}

// distant returns the nodes that call themselves distant, in ascending order.
func (j *judge) distant(now time.Time) (nodes []base.NodeID) {
	if j.distance.running(now) {
		nodes = append(nodes, j.self)
	}
	for id, p := range j.peers {
		if p.current(now) && p.status.Distant {
			nodes = append(nodes, id)
		}
	}
	slices.Sort(nodes)
	return nodes
}
