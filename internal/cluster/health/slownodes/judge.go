package slownodes

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// interval is the time between samples.
const interval = time.Second

// judge holds the rules and their state. It does no I/O, reads no clock, and is not safe for concurrent use.
type judge struct {
	self  base.NodeID
	dir   string
	live  []base.NodeID // the other nodes that are not fenced
	peers map[base.NodeID]*peer

	last       sample
	delays     []time.Duration // of the last peerSamples samples, if they were probed
	score      score           // of samples with a symptom
	verdict                    // on this node
	diskScore  score           // of fsyncs that took slowDiskMin
	slowDisk   bool            // diskScore has reached scoreMax, and has not returned to 0
	farSamples int             // consecutive samples with a long round trip
	distance   backoff         // runs while this node is distant
}

// peer is what a node knows about another.
type peer struct {
	status Status
	heard  time.Time // when status arrived
	missed time.Time // when a poll last got no response

	outages    int
	lastOutage time.Time
	unsteady   score // of samples in which it was unsteady
	congestion score // of samples in which its link was congested
	verdict          // this node's own on the peer: Flapping or PoorContact
}

// current reports whether the peer's status still counts.
func (p *peer) current(now time.Time) bool { return now.Sub(p.heard) < statusLifetime }

// sample describes one interval of this node.
type sample struct {
	// writes is the time of a Raft log write. It depends on the load, and so only raises a suspicion.
	writes time.Duration
	// fsync is the time of a probe, which is the same work on every node. It is unknown unless probed is set.
	fsync      time.Duration
	probed     bool
	lastSync   time.Duration // see Status.LastSync
	scheduling time.Duration // how long a goroutine has waited for a CPU
	// The other fields have the results of the Node's methods.
	roundTrip time.Duration
	unsteady  []base.NodeID
	congested []base.NodeID
	cutOff    []base.NodeID
	behind    Symptom
}

// score rises with each bad sample and falls with each good one, so that only a lasting condition reaches scoreMax.
type score float64

const (
	scoreMax score = 5
	// symptomDecay is the weight of a sample without a symptom. A fault thus adds up if it affects 30 % of the samples.
	symptomDecay score = 0.375
)

func (s *score) add(bad bool, decay score) {
	if bad {
		*s = min(*s+1, scoreMax)
	} else {
		*s = max(*s-decay, 0)
	}
}

// observe applies all rules to the next sample.
func (j *judge) observe(s sample, now time.Time) {
	j.last = s
	j.observeSelf(s, now)
	j.observeDistance(s.roundTrip, now)
	j.observeContact(s.unsteady, now)
	j.observeCongestion(s.congested, now)
}

// hear records a peer's status.
func (j *judge) hear(s Status, now time.Time) {
	p := j.peer(s.Node)
	p.status, p.heard = s, now
}

// setLive records the other nodes that are not fenced.
func (j *judge) setLive(live []base.NodeID, now time.Time) {
	j.live = live
	maps.DeleteFunc(j.peers, func(id base.NodeID, p *peer) bool {
		// A flapping node may be fenced during each outage. Its outages must still add up when it returns.
		remembered := p.current(now) || now.Sub(p.lastOutage) < forgetAfter
		return !slices.Contains(live, id) && !remembered
	})
}

func (j *judge) peer(id base.NodeID) *peer {
	if j.peers[id] == nil {
		j.peers[id] = new(peer)
	}
	return j.peers[id]
}

// count returns the number of live peers that match.
func (j *judge) count(match func(*peer) bool) (n int) {
	for _, id := range j.live {
		if match(j.peer(id)) {
			n++
		}
	}
	return n
}

// isMajority reports whether that many nodes are a majority of the live ones, including this node.
func (j *judge) isMajority(nodes int) bool { return 2*nodes > len(j.live)+1 }
