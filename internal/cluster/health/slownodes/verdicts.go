package slownodes

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Verdicts are a node's conclusions from its own samples and the statuses of its peers. They are immutable.
type Verdicts struct {
	// Sick has the sick nodes. Acute has those of them that do not just wait for the end of a prolonged backoff.
	Sick, Acute map[base.NodeID]Symptom
	// Distant lists the nodes that are far from a majority of nodes that are close to each other, in ascending order.
	Distant []base.NodeID
	// SlowDirs has the directory of each node whose fsyncs keep taking 250 ms or more, whether or not it is sick.
	SlowDirs map[base.NodeID]string
	// RoundTrip is the last known result of Node.RoundTrip, or 0.
	RoundTrip time.Duration
	// SlowQuorum is set while every quorum includes a slow or hung disk. It turns true within two samples.
	SlowQuorum bool
	// Doublings is how often to double the timeouts of replicated writes.
	Doublings int
}

// ownVerdicts returns the nodes that this node finds sick, including itself.
func (j *judge) ownVerdicts(now time.Time) map[base.NodeID]Symptom {
	sick := make(map[base.NodeID]Symptom)
	if j.backoff.running(now) {
		sick[j.self] = j.symptom
	}
	if j.hasPoorContact(j.self, now) {
		return sick
	}
	for _, id := range j.live {
		if p := j.peer(id); p.backoff.running(now) {
			sick[id] = p.symptom
		}
	}
	return sick
}

// recovering returns the nodes on which this node's own verdict outlasts the symptom, because they have relapsed before.
func (j *judge) recovering(now time.Time) (nodes []base.NodeID) {
	for _, id := range j.live {
		if j.peer(id).backoff.prolonged(now) {
			nodes = append(nodes, id)
		}
	}
	if j.backoff.prolonged(now) {
		nodes = append(nodes, j.self)
	}
	return nodes
}

// selfDeclared returns the peers that call themselves sick, including fenced ones.
func (j *judge) selfDeclared(now time.Time) map[base.NodeID]Symptom {
	sick := make(map[base.NodeID]Symptom)
	for id, p := range j.peers {
		if symptom := p.status.Sick[id]; symptom != "" && p.current(now) {
			sick[id] = symptom
		}
	}
	return sick
}

// sickNodes collects verdicts; see Verdicts.Sick.
type sickNodes struct{ all, acute map[base.NodeID]Symptom }

func (s sickNodes) add(id base.NodeID, symptom Symptom, recovering []base.NodeID) {
	s.all[id] = symptom
	if !slices.Contains(recovering, id) {
		s.acute[id] = symptom
	}
}

// sick combines the verdicts of all nodes.
func (j *judge) sick(now time.Time) sickNodes {
	sick := j.accused(now)
	leavesMajority := func() bool { return j.isMajority(len(j.live) + 1 - len(sick.all)) }

	// Node 1 of three has recovered, but its backoff runs for ten more minutes. Now node 2 gets sick. Node 1 then returns
	// early, because it is needed for a healthy majority.
	early := !leavesMajority()
	if early {
		sick.all = maps.Clone(sick.acute)
	}
	if !leavesMajority() {
		return sickNodes{} // there is nobody to move the work to
	}

	// A controller whose disk hangs gets fenced, but its consumers and workers keep running, and must still give up their work.
	// So a fenced node is sick if it says so. It takes no part in the majority.
	for id, symptom := range j.selfDeclared(now) {
		if status := j.peer(id).status; !early || !status.isRecovering() {
			sick.add(id, symptom, status.Recovering)
		}
	}
	return sick
}

// accused returns the live nodes that any credible node finds sick.
func (j *judge) accused(now time.Time) sickNodes {
	sick := sickNodes{make(map[base.NodeID]Symptom), make(map[base.NodeID]Symptom)}
	for id, symptom := range j.ownVerdicts(now) {
		sick.add(id, symptom, j.recovering(now))
	}
	for _, from := range j.live {
		p := j.peer(from)
		if !p.current(now) || j.hasPoorContact(from, now) {
			continue
		}
		for id, symptom := range p.status.Relayed {
			if slices.Contains(j.live, id) && !j.peer(id).current(now) {
				sick.add(id, symptom, nil)
			}
		}
		for id, symptom := range p.status.Sick {
			isLive := id == j.self || slices.Contains(j.live, id)
			// A node whose disk hangs also looks flapping to its peers. Its own symptom names the cause, and so takes precedence.
			if id == from || isLive && sick.acute[id] == "" {
				sick.add(id, symptom, p.status.Recovering)
			}
		}
	}
	return sick
}
