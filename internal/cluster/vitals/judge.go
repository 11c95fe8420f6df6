package vitals

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// interval is the time between samples.
	interval = time.Second
	// A delay is a symptom from slowMin, which healthy hard disks stay below, if it is also slowFactor times the
	// worst of a peer's last peerSamples.
	slowMin     = 100 * time.Millisecond
	slowFactor  = 5
	peerSamples = 3
	// alertMin is the fsync time that raises an alert however slow the peers are.
	alertMin = 250 * time.Millisecond
	// hungMin is the fsync time from which a disk counts as hung. It rises up to hungMax while a quorum needs such disks.
	hungMin = 4 * time.Second
	hungMax = 10 * time.Second
	// statusLifetime is how long a peer's Status counts.
	statusLifetime = 5 * interval
	// flapOutages is the number of outages from which a leader is flapping. Leaderships that it loses within
	// outageMin belong to one outage.
	flapOutages = 3
	outageMin   = 2 * time.Second
)

// Status is what nodes exchange, as both request and response.
type Status struct {
	Node base.NodeID `json:"node"`
	// Suspicious is set if the node may be sick. It asks the receiver to measure itself.
	Suspicious bool `json:"suspicious,omitempty"`
	// Delay is the worst recent fsync time or scheduling delay. It is unknown unless Measured is set.
	Delay    time.Duration `json:"delay,omitempty"`
	Measured bool          `json:"measured,omitempty"`
	// LastSync is the time of the last probe that has ended. It tells a very slow disk from a hung one.
	LastSync time.Duration `json:"last_sync,omitempty"`
	// Behind is set if the node's replicas do not keep up, and Stalled if an fsync is overdue right now.
	Behind  bool `json:"behind,omitempty"`
	Stalled bool `json:"stalled,omitempty"`
	// SlowDir is the node's directory while its fsyncs take alertMin or longer.
	SlowDir string `json:"slow_dir,omitempty"`
	// RoundTrip is the result of Node.RoundTrip. Distant is set if a majority has a much shorter one, or had until recently.
	RoundTrip time.Duration `json:"round_trip,omitempty"`
	Distant   bool          `json:"distant,omitempty"`
	// PoorContacts lists the peers with which the node's contact keeps being unsteady.
	PoorContacts []base.NodeID `json:"poor_contacts,omitempty"`
	// Congested lists the peers whose link keeps being too thin for what the node sends.
	Congested []base.NodeID `json:"congested,omitempty"`
	// Sick holds the node's own verdicts, and none that it has received.
	Sick map[base.NodeID]Symptom `json:"sick,omitempty"`
	// Recovering lists the nodes in Sick that only wait for the end of their backoff.
	Recovering []base.NodeID `json:"recovering,omitempty"`
	// Relayed holds what peers have said about themselves. A node whose disk hangs does not learn of new nodes.
	Relayed map[base.NodeID]Symptom `json:"relayed,omitempty"`
}

func (s Status) isRecovering() bool { return slices.Contains(s.Recovering, s.Node) }

// canWitness reports whether the node is well enough to confirm the outage of another.
func (s Status) canWitness() bool { return !s.Suspicious || s.isRecovering() }

// sample describes one interval of this node.
type sample struct {
	// writes is the time of a Raft log write. It depends on the load, and so only raises a suspicion.
	writes time.Duration
	// fsync is the time of a probe, which is the same work on every node. It is unknown unless probed is set.
	fsync      time.Duration
	probed     bool
	lastSync   time.Duration // see Status.LastSync
	scheduling time.Duration
	roundTrip  time.Duration
	unsteady   []base.NodeID
	congested  []base.NodeID
	cutOff     []base.NodeID
	behind     Symptom // Lagging, FullDisk or ""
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

// verdict says why a node is sick while its backoff runs.
type verdict struct {
	symptom Symptom
	backoff backoff
}

func (v *verdict) fail(symptom Symptom, now time.Time) {
	if !v.backoff.running(now) { // one fault has several symptoms, and the first is closest to its cause
		v.symptom = symptom
	}
	v.backoff.fail(now)
}

// peer is what a node knows about another.
type peer struct {
	status Status
	heard  time.Time
	missed time.Time // when a poll last got no response
	legacy bool      // its version has no health signal

	outages    int
	lastOutage time.Time
	contact    score // of samples in which it was unsteady
	congestion score // of samples in which its link was congested
	verdict          // Flapping or PoorContact
}

func (p *peer) current(now time.Time) bool { return now.Sub(p.heard) < statusLifetime }

// judge holds the rules. It does no I/O, reads no clock, and is not safe for concurrent use.
type judge struct {
	self  base.NodeID
	dir   string
	live  []base.NodeID // the other nodes that are not fenced
	peers map[base.NodeID]*peer

	last   sample
	delays []time.Duration // of the last peerSamples samples, if they were probed
	score  score           // of samples with a symptom
	verdict
	diskScore  score // of fsyncs that took alertMin
	slowDisk   bool
	farSamples int     // consecutive samples with a long round trip
	distance   backoff // runs while this node is distant
}

func (j *judge) peer(id base.NodeID) *peer {
	if j.peers[id] == nil {
		j.peers[id] = new(peer)
	}
	return j.peers[id]
}

// setLive records the other nodes that are not fenced. The backoff of a fenced node continues, and may end.
func (j *judge) setLive(live []base.NodeID, now time.Time) {
	j.live = live
	maps.DeleteFunc(j.peers, func(id base.NodeID, p *peer) bool {
		return !slices.Contains(live, id) && !p.current(now) && now.Sub(p.lastOutage) >= forgetAfter
	})
}

func (j *judge) hear(s Status, now time.Time) {
	p := j.peer(s.Node)
	p.status, p.heard, p.legacy = s, now, false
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

func (j *judge) isMajority(nodes int) bool { return 2*nodes > len(j.live)+1 }

// observe judges this node by its next sample.
func (j *judge) observe(s sample, now time.Time) {
	if j.last = s; s.probed {
		j.delays = append(j.delays[max(0, len(j.delays)-peerSamples+1):], max(s.fsync, s.scheduling))
	} else {
		j.delays = nil
	}
	j.diskScore.add(s.fsync >= alertMin && !s.starved(), 1)
	j.slowDisk = j.diskScore == scoreMax || j.slowDisk && j.diskScore > 0
	j.observeDistance(s.roundTrip, now)
	j.observeContact(s.unsteady, now)
	j.observeCongestion(s.congested, now)
	symptom := j.compare(s, now)
	if j.score.add(symptom != "", symptomDecay); j.score == scoreMax {
		j.fail(symptom, now)
	}
}

// starved reports whether the scheduling delay explains the time of an fsync, which passes through several goroutines.
func (s sample) starved() bool { return slowFactor*s.scheduling > s.fsync }

// compare returns the respect in which a majority of the nodes is known to do much better than s, or "".
func (j *judge) compare(s sample, now time.Time) Symptom {
	// No status crosses a cut link, so the peer behind it is presumed to do as well as the others. If it does not,
	// it says so to a third node, and judge.sick finds no majority.
	unheard := len(slices.DeleteFunc(slices.Clone(s.cutOff), func(id base.NodeID) bool { return j.peer(id).current(now) }))
	majorityBelow := func(delay time.Duration) bool {
		below := j.count(func(p *peer) bool {
			return p.current(now) && p.status.Measured && !p.status.Behind && p.status.Delay < delay
		})
		return below > 0 && j.isMajority(below+unheard)
	}
	delay := max(s.fsync, s.scheduling)
	switch slow := delay >= slowMin && majorityBelow(delay/slowFactor); {
	case slow && s.starved():
		return Starved
	case slow:
		return SlowDisk
	case majorityBelow(slowMin):
		return s.behind
	}
	return ""
}

// observePoll judges the peers by a poll that began at the given time. deposed have just lost a leadership. The
// peers in cutOff run, but their link with this node is cut or slow.
func (j *judge) observePoll(deposed, cutOff []base.NodeID, began, now time.Time) {
	absent := func(p *peer) bool { return p.heard.Before(began) || p.status.Stalled }
	witnesses := j.count(func(p *peer) bool { return !absent(p) && p.status.canWitness() && p.contact == 0 })
	if !j.status(now).canWitness() || j.hasPoorContact(j.self, now) || !j.isMajority(witnesses+1) {
		return // the fault may be this node's, or everyone's
	}
	for _, id := range j.live {
		switch p := j.peer(id); {
		case !absent(p) || p.legacy || slices.Contains(cutOff, id):
		case p.backoff.running(now):
			p.lastOutage = now
			p.fail(Flapping, now)
		case slices.Contains(deposed, id) && now.Sub(p.lastOutage) >= outageMin:
			if now.Sub(p.lastOutage) >= forgetAfter {
				p.outages = 0
			}
			if p.outages, p.lastOutage = p.outages+1, now; p.outages >= flapOutages {
				p.fail(Flapping, now)
			}
		}
	}
}

func (j *judge) suspicious(now time.Time) bool {
	s := j.last
	return max(s.writes, s.fsync, s.scheduling) >= slowMin || s.behind != "" || j.score > 0 || j.diskScore > 0 || j.backoff.running(now)
}

// needsProbes reports whether this node or a peer has a use for measurements.
func (j *judge) needsProbes(now time.Time) bool {
	return j.suspicious(now) || j.count(func(p *peer) bool { return p.current(now) && p.status.Suspicious }) > 0
}

func (j *judge) status(now time.Time) Status {
	s := Status{Node: j.self, Suspicious: j.suspicious(now), Behind: j.last.behind != "", Sick: j.verdicts(now), Relayed: j.declared(now)}
	s.RoundTrip, s.Distant, s.PoorContacts = j.last.roundTrip, j.distance.running(now), j.poorContacts()
	s.Recovering, s.Congested = j.recovering(now), j.congested()
	if len(j.delays) > 0 {
		s.Measured, s.Delay, s.LastSync = true, slices.Max(j.delays), j.last.lastSync
	}
	if j.slowDisk {
		s.SlowDir = j.dir
	}
	return s
}

// verdicts returns the nodes that this node finds sick.
func (j *judge) verdicts(now time.Time) map[base.NodeID]Symptom {
	sick := make(map[base.NodeID]Symptom)
	if j.count(func(p *peer) bool { return p.legacy }) > 0 {
		return sick // that peer would return the leaderships
	}
	for _, id := range j.live {
		if p := j.peer(id); p.backoff.running(now) && !j.hasPoorContact(j.self, now) {
			sick[id] = p.symptom
		}
	}
	if j.backoff.running(now) {
		sick[j.self] = j.symptom
	}
	return sick
}

// declared returns the peers that call themselves sick.
func (j *judge) declared(now time.Time) map[base.NodeID]Symptom {
	sick := make(map[base.NodeID]Symptom)
	for id, p := range j.peers {
		if symptom := p.status.Sick[id]; symptom != "" && p.current(now) {
			sick[id] = symptom
		}
	}
	return sick
}

// recovering returns the nodes whose verdicts by this node outlast their symptoms, because they have relapsed before.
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

// sick combines the verdicts of all nodes. A majority must be left to do the work, so the recovering nodes return early
// if they are needed for one. If that is not enough, no node is sick. acute holds the nodes that are not just recovering.
func (j *judge) sick(now time.Time) (sick, acute map[base.NodeID]Symptom) {
	sick, acute = j.verdicts(now), make(map[base.NodeID]Symptom)
	note := func(id base.NodeID, symptom Symptom, recovering []base.NodeID) {
		if sick[id] = symptom; !slices.Contains(recovering, id) {
			acute[id] = symptom
		}
	}
	for id, symptom := range sick {
		note(id, symptom, j.recovering(now))
	}
	for _, from := range j.live {
		if p := j.peer(from); p.current(now) && !j.hasPoorContact(from, now) {
			for id, symptom := range p.status.Relayed {
				if slices.Contains(j.live, id) && !j.peer(id).current(now) {
					note(id, symptom, nil)
				}
			}
			for id, symptom := range p.status.Sick {
				if id == from || acute[id] == "" && (id == j.self || slices.Contains(j.live, id)) {
					note(id, symptom, p.status.Recovering)
				}
			}
		}
	}
	leavesMajority := func(sick map[base.NodeID]Symptom) bool { return j.isMajority(len(j.live) + 1 - len(sick)) }
	declared := j.declared(now) // a controller whose disk hangs is fenced, but its members keep running
	if !leavesMajority(sick) {
		if sick = maps.Clone(acute); !leavesMajority(sick) {
			return nil, nil
		}
		maps.DeleteFunc(declared, func(id base.NodeID, _ Symptom) bool { return j.peer(id).status.isRecovering() })
	}
	for id, symptom := range declared {
		note(id, symptom, j.peer(id).status.Recovering)
	}
	return sick, acute
}

// waiting returns the sick and the distant nodes that only wait for the end of a backoff, in ascending order.
func (j *judge) waiting(now time.Time) []base.NodeID {
	sick, acute := j.sick(now)
	nodes := slices.DeleteFunc(slices.AppendSeq(j.distant(now), maps.Keys(sick)), func(id base.NodeID) bool {
		return acute[id] != "" || j.isFar(id, now)
	})
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// slowDisks returns the fsync times of the nodes whose fsyncs keep taking alertMin.
func (j *judge) slowDisks(now time.Time) map[base.NodeID]time.Duration {
	slow := make(map[base.NodeID]time.Duration)
	fsync := func(s Status) time.Duration { return max(s.Delay, s.LastSync, alertMin) }
	if j.slowDisk {
		slow[j.self] = fsync(j.status(now))
	}
	for id, p := range j.peers {
		if p.current(now) && p.status.SlowDir != "" {
			slow[id] = fsync(p.status)
		}
	}
	return slow
}
