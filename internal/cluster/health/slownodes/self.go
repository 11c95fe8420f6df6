package slownodes

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// A delay is a symptom from slowMin, which healthy hard disks stay below, if it is also slowFactor times the
	// worst of a peer's last peerSamples.
	slowMin     = 100 * time.Millisecond
	slowFactor  = 5
	peerSamples = 3
	// slowDiskMin is the fsync time from which a disk counts as slow, however slow the peers are. That raises an alert, and can
	// extend timeouts, but makes no node sick.
	slowDiskMin = 250 * time.Millisecond
)

// observeSelf judges this node's disk, process and replicas.
func (j *judge) observeSelf(s sample, now time.Time) {
	if s.probed {
		older := j.delays[max(0, len(j.delays)-peerSamples+1):]
		j.delays = append(older, s.delay())
	} else {
		j.delays = nil
	}

	// The alert for a slow disk needs no comparison, so it also appears if all disks are slow.
	j.diskScore.add(s.fsync >= slowDiskMin && !s.starved(), 1)
	switch j.diskScore {
	case scoreMax:
		j.slowDisk = true
	case 0:
		j.slowDisk = false
	}

	symptom := j.symptomIn(s, now)
	j.score.add(symptom != "", symptomDecay)
	if j.score == scoreMax {
		j.fail(symptom, now)
	}
}

func (s sample) delay() time.Duration { return max(s.fsync, s.scheduling) }

// starved reports whether the scheduling delay explains the time of an fsync, which passes through several goroutines.
func (s sample) starved() bool { return slowFactor*s.scheduling > s.fsync }

// symptomIn returns the respect in which a majority of the nodes is known to do much better than s, or "".
func (j *judge) symptomIn(s sample, now time.Time) Symptom {
	slow := s.delay() >= slowMin && j.majorityBelow(s.delay()/slowFactor, s.cutOff, now)
	switch {
	case slow && s.starved():
		return Starved
	case slow:
		return SlowDisk
	case j.majorityBelow(slowMin, s.cutOff, now):
		return s.behind // to lag is no symptom if the peers are slow or lag too, as under a burst of writes
	}
	return ""
}

// majorityBelow reports whether a majority of the nodes are peers that keep up, and whose delays are below the given one.
func (j *judge) majorityBelow(delay time.Duration, cutOff []base.NodeID, now time.Time) bool {
	below := j.count(func(p *peer) bool {
		return p.current(now) && p.status.Measured && !p.status.Behind && p.status.Delay < delay
	})
	if below == 0 {
		return false
	}
	// A node can lag because it is cut off from the other replicas of a shard. Their statuses do not reach it either, so they
	// are presumed to do as well as the peers that it hears. If they do not, they say so to a third node, and
	// judge.sick finds no healthy majority.
	for _, id := range cutOff {
		if !j.peer(id).current(now) {
			below++
		}
	}
	return j.isMajority(below)
}

// suspicious reports whether this node may be sick, or is.
func (j *judge) suspicious(now time.Time) bool {
	looksBad := max(j.last.writes, j.last.delay()) >= slowMin || j.last.behind != ""
	lookedBad := j.score > 0 || j.diskScore > 0 || j.backoff.running(now)
	return looksBad || lookedBad
}

// needsProbes reports whether this node or a peer has a use for the time of this node's fsyncs.
func (j *judge) needsProbes(now time.Time) bool {
	return j.suspicious(now) || j.count(func(p *peer) bool { return p.current(now) && p.status.Suspicious }) > 0
}

// slowDirs returns the directories of the nodes whose fsyncs keep taking slowDiskMin.
func (j *judge) slowDirs(now time.Time) map[base.NodeID]string {
	dirs := make(map[base.NodeID]string)
	if j.slowDisk {
		dirs[j.self] = j.dir
	}
	for id, p := range j.peers {
		if p.current(now) && p.status.SlowDir != "" {
			dirs[id] = p.status.SlowDir
		}
	}
	return dirs
}
